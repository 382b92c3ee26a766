"""Test the extraction of examples from Markdown. An example that is missed would go untested."""

from harness.markdown import code_blocks, console_examples, programs_with_output

PAGE = """\
```python
fence = "```"
```
Prose between two blocks.
```
unlabeled
```
```python no-run
fragment
```
```console
$ echo 1
1
```
```console
# reboot
```
```python
print(2)
```
prints
```text
2
```
"""


def test_labels_match_exactly() -> None:
    assert code_blocks(PAGE, "python") == ['fence = "```"\n', "print(2)\n"]
    assert code_blocks(PAGE, "text", "python no-run") == ["fragment\n", "2\n"]


def test_closing_fence_opens_no_block() -> None:
    assert code_blocks(PAGE, "") == ["unlabeled\n"]


def test_console_examples() -> None:
    assert console_examples(PAGE) == [("echo 1", "1\n")]


def test_output_must_be_next_block() -> None:
    assert programs_with_output(PAGE) == [("print(2)\n", "2\n")]
