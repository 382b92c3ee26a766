"""State shared by the services of one node: cmap keys, statistics, links and clients."""
