"""Vote for the partition that holds a lease in a shared directory.

Example: python lease_file.py /mnt/shared/quorum

Each cluster needs its own directory, below the file system's mount point. The mount point itself also exists
while nothing is mounted, so a node could take a lease of its own there. For NFS, see "A lease on NFS" in
docs/operations/lease.md.

Protects against: split brain, in clusters of any size, provided that the device's votes are safe (as the
default is). One node holds the lease, and the holder's partition gets the device's vote. If the holder dies
or cannot write, another node takes over the lease. The new holder's partition doesn't start voting until the
old partition's votes have expired. See "What a lease guarantees" in docs/operations/lease.md.

Does not protect against: a file system on which writes are not immediately visible to other nodes, such as
NFS without `noac,lookupcache=none`. GFS2 and OCFS2 are unsuitable, because they depend on the cluster's
quorum. Also, if both partitions can reach the directory, the holder's partition wins even if the other
partition is healthier.
"""

from __future__ import annotations

from votequorum_ipc.qdevice import Lease

if __name__ == "__main__":
    from _program import main  # _program.py is in this script's directory.

    main("lease", Lease, "DIRECTORY", __doc__)
