#!/usr/bin/env bash
# boot.sh DEBIAN DISK NAME ADDRESS [SOURCE:TARGET...]: boots systemd in an overlay of the root file system DEBIAN.
# The directory DISK receives the changes, and outlives a reboot. Descriptor 3 is the network namespace with the bridge.
set -euo pipefail
[[ $$ == 1 ]] || { echo "this must be PID 1 of new namespaces" >&2; exit 1; }
debian=$1 disk=$2 name=$3 address=$4

ip link set lo up
printf -v mac 02:00:00:00:00:%02x "${address##*.}"
ip link add eth0 address "$mac" type veth peer name "$name" netns /proc/self/fd/3
nsenter --net=/proc/self/fd/3 ip link set "$name" master hosts up
exec 3<&-
ip address add "$address/24" dev eth0
ip link set eth0 up

mount --make-rprivate /
mkdir -p "$disk"/{upper,work,root}
cd "$disk"
mount -t overlay none -o "lowerdir=$debian,upperdir=upper,workdir=work" root
cd root
mkdir -p old
for pair in "${@:5}"; do
	mkdir -p ".${pair#*:}"
	mount -o bind,ro "${pair%%:*}" ".${pair#*:}"
done
echo "$name" >etc/hostname
rm -f etc/resolv.conf # it names the servers of the machine that built DEBIAN

# With these read-only, systemd leaves the kernel's settings and devices alone.
mount -t proc proc proc
mount --bind proc/sys proc/sys
mount -o remount,bind,ro proc/sys
mount -t sysfs -o ro sysfs sys
mount -t cgroup2 none sys/fs/cgroup
for dir in run dev; do mount -t tmpfs -o mode=755 none $dir; done
for device in null zero random urandom tty full; do
	touch dev/$device
	mount --bind /dev/$device dev/$device
done
mkdir dev/pts
mount -t devpts -o newinstance,ptmxmode=666 none dev/pts
ln -s pts/ptmx dev/ptmx

pivot_root . old
hash -r
umount -l /old
mount --make-rshared /
echo "starting systemd"
exec env -i container=test /usr/bin/setpriv --bounding-set -sys_module,-sys_time,-sys_boot,-sys_rawio,-mknod,-syslog \
	/lib/systemd/systemd
