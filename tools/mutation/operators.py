"""Generates the mutants of a module. Each mutant makes one small change to the module's behavior.

Operators are swapped according to a table, and a few rules cover constants and statements. The module is
parsed again for each mutant, so that mutants cannot affect one another. Docstrings, annotations, strings,
`__repr__` methods and `TYPE_CHECKING` blocks are not mutated.
"""

from __future__ import annotations

import ast
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from typing import Final

_COMPARISONS: Final[dict[type[ast.cmpop], tuple[type[ast.cmpop], ...]]] = {
    ast.Lt: (ast.LtE, ast.GtE),
    ast.LtE: (ast.Lt, ast.Gt),
    ast.Gt: (ast.GtE, ast.LtE),
    ast.GtE: (ast.Gt, ast.Lt),
    ast.Eq: (ast.NotEq,),
    ast.NotEq: (ast.Eq,),
    ast.Is: (ast.IsNot,),
    ast.IsNot: (ast.Is,),
    ast.In: (ast.NotIn,),
    ast.NotIn: (ast.In,),
}
_ARITHMETIC: Final[dict[type[ast.operator], type[ast.operator]]] = {
    ast.Add: ast.Sub,
    ast.Sub: ast.Add,
    ast.Mult: ast.FloorDiv,
    ast.Div: ast.Mult,
    ast.FloorDiv: ast.Mult,
    ast.BitAnd: ast.BitOr,
    ast.BitOr: ast.BitAnd,
}

Change = Callable[[ast.AST], ast.AST]
"""Returns the replacement for a node, without modifying the node."""


@dataclass(frozen=True)
class Mutant:
    """One change to one module."""

    where: str
    """The qualified name of the enclosing function or class."""
    line: int
    what: str
    """A description with the original and the mutated code."""
    original: str
    """The source code of the unchanged module."""
    position: int
    """The index of the changed node, in the order of `walk`."""
    change: Change

    @property
    def source(self) -> str:
        """The source code of the mutated module. It is built on demand, because that is slow."""
        tree = ast.parse(self.original)
        target, _ = list(walk(tree))[self.position]
        changed = _Replace(target, self.change(target)).visit(tree)
        return ast.unparse(ast.fix_missing_locations(changed))

    @property
    def rewritten_line(self) -> int:
        """The number that `line` has in `rewrite(original)`."""
        target, _ = list(walk(ast.parse(rewrite(self.original))))[self.position]
        return getattr(target, "lineno", 0)

    @property
    def name(self) -> str:
        """An identifier that does not depend on line numbers."""
        return f"{self.where}: {self.what}"


def rewrite(source: str) -> str:
    """Return a module without a mutation, but in the form of its mutants: reformatted, without comments."""
    return ast.unparse(ast.parse(source))


def mutants(source: str) -> list[Mutant]:
    """Return all mutants of a module in line order. Duplicate names get a numeric suffix."""
    found: list[Mutant] = []
    occurrences: Counter[tuple[str, str]] = Counter()
    for number, (node, where) in enumerate(walk(ast.parse(source))):
        for change in _changes(node):
            what = f"`{_text(node)}` becomes `{_text(change(node))}`"
            occurrences[where, what] += 1
            if occurrences[where, what] > 1:
                what += f", {occurrences[where, what]}"
            found.append(Mutant(where, getattr(node, "lineno", 0), what, source, number, change))
    return sorted(found, key=lambda mutant: mutant.line)


class _Replace(ast.NodeTransformer):
    def __init__(self, target: ast.AST, replacement: ast.AST) -> None:
        self._target = target
        self._replacement = replacement

    def visit(self, node: ast.AST) -> ast.AST:
        return self._replacement if node is self._target else self.generic_visit(node)


def walk(node: ast.AST, where: str = "module") -> Iterator[tuple[ast.AST, str]]:
    """Yield each executable node with the name of its enclosing function or class."""
    for child in _children(node):
        inside = where
        if isinstance(child, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
            if child.name == "__repr__":
                continue
            inside = child.name if where == "module" else f"{where}.{child.name}"
        yield child, inside
        yield from walk(child, inside)


def _children(node: ast.AST) -> Iterator[ast.AST]:
    """Yield the child nodes, except annotations, docstrings, decorators, f-strings and typing-only code."""
    for name, value in ast.iter_fields(node):
        if name in {"annotation", "returns", "decorator_list", "bases", "type_params"}:
            continue
        for child in value if isinstance(value, list) else [value]:
            if isinstance(child, ast.AST) and not _is_excluded(child):
                yield child


def _is_excluded(node: ast.AST) -> bool:
    if isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant):
        return True
    if isinstance(node, ast.If) and isinstance(node.test, ast.Name) and node.test.id == "TYPE_CHECKING":
        return True
    return isinstance(node, ast.Import | ast.ImportFrom | ast.JoinedStr)


def _changes(node: ast.AST) -> Iterator[Change]:
    for rule in (
        _comparison_changes,
        _arithmetic_changes,
        _logic_changes,
        _constant_changes,
        _statement_changes,
    ):
        yield from rule(node)


def _comparison_changes(node: ast.AST) -> Iterator[Change]:
    if isinstance(node, ast.Compare):
        for other in _COMPARISONS.get(type(node.ops[0]), ()):

            def swap(target: ast.AST, other: type[ast.cmpop] = other) -> ast.AST:
                assert isinstance(target, ast.Compare)
                return ast.Compare(target.left, [other(), *target.ops[1:]], target.comparators)

            yield swap


def _arithmetic_changes(node: ast.AST) -> Iterator[Change]:
    if not isinstance(node, ast.BinOp | ast.AugAssign) or type(node.op) not in _ARITHMETIC:
        return
    other = _ARITHMETIC[type(node.op)]

    def swap(target: ast.AST) -> ast.AST:
        if isinstance(target, ast.BinOp):
            return ast.BinOp(target.left, other(), target.right)
        assert isinstance(target, ast.AugAssign)
        return ast.AugAssign(target.target, other(), target.value)

    yield swap


def _logic_changes(node: ast.AST) -> Iterator[Change]:
    if isinstance(node, ast.BoolOp):
        other = ast.Or() if isinstance(node.op, ast.And) else ast.And()
        yield lambda target: ast.BoolOp(other, target.values)  # type: ignore[attr-defined]
        for index in range(len(node.values)):
            yield partial(_without_operand, index)
    elif isinstance(node, ast.UnaryOp) and isinstance(node.op, ast.Not):
        yield lambda target: target.operand  # type: ignore[attr-defined]
    elif isinstance(node, ast.If | ast.While | ast.IfExp) and not isinstance(
        node.test, ast.Compare | ast.UnaryOp
    ):
        yield _negated


def _without_operand(index: int, target: ast.AST) -> ast.AST:
    assert isinstance(target, ast.BoolOp)
    others = target.values[:index] + target.values[index + 1 :]
    if len(others) == 1:
        return others[0]
    return ast.BoolOp(target.op, others)


def _negated(target: ast.AST) -> ast.AST:
    test = ast.UnaryOp(ast.Not(), target.test)  # type: ignore[attr-defined]
    if isinstance(target, ast.IfExp):
        return ast.IfExp(test, target.body, target.orelse)
    kind = ast.If if isinstance(target, ast.If) else ast.While
    return kind(test, target.body, target.orelse)  # type: ignore[attr-defined]


def _constant_changes(node: ast.AST) -> Iterator[Change]:
    if isinstance(node, ast.Constant) and isinstance(node.value, bool):
        other: float = not node.value
    elif isinstance(node, ast.Constant) and isinstance(node.value, int | float):
        other = node.value + 1
    else:
        return
    yield lambda _: ast.Constant(other)


def _statement_changes(node: ast.AST) -> Iterator[Change]:
    if isinstance(node, ast.Expr | ast.AugAssign | ast.Raise | ast.Delete) or _sets_attribute(node):
        yield lambda _: ast.Pass()
    elif isinstance(node, ast.Return) and node.value is not None and not _is_none(node.value):
        yield lambda _: ast.Return(ast.Constant(None))
    elif isinstance(node, ast.Break):
        yield lambda _: ast.Continue()
    elif isinstance(node, ast.Continue):
        yield lambda _: ast.Break()


def _sets_attribute(node: ast.AST) -> bool:
    return isinstance(node, ast.Assign) and isinstance(node.targets[0], ast.Attribute | ast.Subscript)


def _is_none(node: ast.AST) -> bool:
    return isinstance(node, ast.Constant) and node.value is None


def _text(node: ast.AST) -> str:
    return ast.unparse(ast.fix_missing_locations(node)).splitlines()[0]
