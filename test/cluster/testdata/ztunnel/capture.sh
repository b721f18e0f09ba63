#!/usr/bin/env bash
# capture.sh: sends the TCP connections of this network namespace to ztunnel, except its own and the kubelet's probes.
set -euo pipefail
ours=1337/0xfff reply=0x111/0xfff node=$(ip route | awk '/^default/ {print $3}')

iptables -t nat -A PREROUTING -p tcp ! -s "$node" ! --dport 15008 -j REDIRECT --to-ports 15006
iptables -t nat -A OUTPUT -p tcp ! -o lo -m mark ! --mark $ours -j REDIRECT --to-ports 15001
# ztunnel connects to the application from the caller's address, so the replies must stay in the pod.
iptables -t mangle -A PREROUTING -m mark --mark $ours -j CONNMARK --set-xmark $reply
iptables -t mangle -A OUTPUT -m connmark --mark $reply -j CONNMARK --restore-mark
ip rule add fwmark $reply lookup 100
ip route add local default dev lo table 100
