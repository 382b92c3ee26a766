"""The fuzz targets. Each module's docstring states its property, and `TARGETS` lists its targets."""
