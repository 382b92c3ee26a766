"""The built-in fuzz targets.

Each module describes the property that it checks in its docstring, and lists its targets in `TARGETS`.
"""
