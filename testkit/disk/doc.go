// Package disk makes the disk of a process fail as real disks do. Every file operation of a supervised process is
// intercepted by the kernel (seccomp user notification) and is carried out, recorded, delayed or refused here; no root,
// no FUSE and no change to the program is needed. The record can reproduce any state that a power cut could leave:
// synced data survives, and unsynced data is dropped, truncated or torn.
package disk
