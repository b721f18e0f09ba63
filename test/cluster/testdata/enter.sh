#!/usr/bin/env bash
# enter.sh TOOLS SCRATCH IMAGES REPOSITORY: assembles the node's file system and starts the node in it.
# All writes go to memory and vanish with the mount namespace.
set -euo pipefail
[[ $$ == 1 ]] || { echo "this must be PID 1 of new namespaces" >&2; exit 1; }
tools=$1 scratch=$2 images=$3 repository=$4

mount --make-rprivate /
mount -t tmpfs none "$scratch"
cd "$scratch"
mkdir upper work root
mount -t overlay none -o "lowerdir=$tools/node,upperdir=upper,workdir=work" root
cd root
mkdir -p opt/kubernetes images src old
touch usr/local/bin/etcd
mount -o bind,ro "$tools/etcd" usr/local/bin/etcd
mount -o bind,ro "$tools/kubernetes" opt/kubernetes
mount -o bind,ro "$images" images
mount -o bind,ro "$repository" src

# Only the network settings, which belong to the namespace, are writable.
mount -t proc proc proc
mount --bind proc/sys/net proc/sys/net
mount --rbind proc/sys proc/sys
mount -o remount,bind,ro proc/sys
mount -t sysfs -o ro sysfs sys
mount -t cgroup2 none sys/fs/cgroup
for dir in run dev var/lib; do mount -t tmpfs -o mode=755 none $dir; done
for device in null zero random urandom tty full; do
	touch dev/$device
	mount --bind /dev/$device dev/$device
done
ln -s /proc/self/fd dev/fd
mkdir dev/shm

pivot_root . old
hash -r
umount -l /old
mount --make-rshared /
exec bash /src/test/cluster/testdata/node.sh
