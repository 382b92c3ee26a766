from pathlib import Path

ROOT = Path(__file__).parent.parent
"""The top of the checkout."""
