"""The protocol specification, and the programs that keep it up to date. This package is not installed.

vectors/       frames recorded between corosync and its C clients, one file per service
recorded/      traces of corosync's tools and of Pacemaker
frames         loads and saves the vectors
fields         adds the vectors' field values, using corosync's C structs
generate       updates the tables and hex dumps in the documents
record         records the vectors with real daemons, using `scenarios` and `tape`
conversations  loads and records the traces
"""
