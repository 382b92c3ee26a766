"""Mutation testing for any module or folder of the package.

  make mutants MODULES="ipc/waiting.py check/_verdicts" SAMPLE=20 SEED=1

The tool parses a module, generates all of its mutants, and draws a seeded sample. For each mutant, it runs
the module's tests on a copy of the source tree. A mutant is killed if a test fails. A surviving mutant needs
either a new test or an entry in `allowlist.toml` that explains why the change is harmless.

mutmut 3.8 and cosmic-ray 8.7 were not suitable. Neither can delete a statement, although a missing call is
the most important mutation here, and neither can draw a seeded sample. mutmut also forks pytest for each
mutant, which disturbs tests that count file descriptors and forks. cosmic-ray only loads additional operators
from an entry point of an installed package.

Modules:

operators   generates the mutants of a module
exclusions  leaves out the code that sends signals or deletes files
plan        lists the modules to mutate, and the tests for each
running     runs pytest on a copy of the source tree
sandbox     isolates that run in its own namespaces
plugin      finds the tests that execute a line, so that they can run first
report      summarizes the outcomes
"""
