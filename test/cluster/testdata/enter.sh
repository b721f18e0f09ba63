#!/usr/bin/env bash
# enter.sh NUMBER TOOLS DISKS IMAGES REPOSITORY: assembles a node's file system and starts the node in it.
# DISKS/nNUMBER is the node's disk, which outlives a reboot. All nodes share DISKS/kubernetes and DISKS/volumes.
set -euo pipefail
[[ $$ == 1 ]] || { echo "this must be PID 1 of new namespaces" >&2; exit 1; }
number=$1 tools=$2 disks=$3 images=$4 repository=$5

mount --make-rprivate /
mkdir -p "$disks"/{kubernetes,volumes,"n$number"/{upper,work,root,lib/volumes,log}}
cd "$disks/n$number"
mount -t overlay none -o "lowerdir=$tools/node,upperdir=upper,workdir=work" root
cd root
mkdir -p opt/kubernetes etc/kubernetes images src old
touch usr/local/bin/etcd
mount -o bind,ro "$tools/etcd" usr/local/bin/etcd
mount -o bind,ro "$tools/kubernetes" opt/kubernetes
mount -o bind,ro "$images" images
mount -o bind,ro "$repository" src
mount --bind ../lib var/lib # containerd cannot put its overlays on an overlay
mount --bind ../log var/log
mount --bind "$disks/kubernetes" etc/kubernetes
mount --bind "$disks/volumes" var/lib/volumes # so a volume follows its pod to any node, as a cloud disk does

# Only the network settings, which belong to the namespace, are writable.
mount -t proc proc proc
mount --bind proc/sys/net proc/sys/net
mount --rbind proc/sys proc/sys
mount -o remount,bind,ro proc/sys
mount -t sysfs -o ro sysfs sys
mount -t cgroup2 none sys/fs/cgroup
for dir in run dev; do mount -t tmpfs -o mode=755 none $dir; done
for device in null zero random urandom tty full; do
	touch dev/$device
	mount --bind /dev/$device dev/$device
done
ln -s /proc/self/fd dev/fd
ln -s /proc/self/fd/0 dev/stdin
mkdir dev/shm

pivot_root . old
hash -r
umount -l /old
mount --make-rshared /
exec bash /src/test/cluster/testdata/node.sh "$number"
