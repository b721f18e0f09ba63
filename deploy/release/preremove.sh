#!/bin/sh
# Stops and disables the units on removal, which dpkg announces with "remove" and rpm with 0, but not on an upgrade.
set -e
[ "$1" = remove ] || [ "$1" = 0 ] || exit 0
if [ -d /run/systemd/system ]; then
	systemctl stop chancery-backup.timer 'chancery-files@*.service' chancery-agent.service chancery-server.service
fi
if command -v systemctl >/dev/null; then
	systemctl --no-reload disable chancery-backup.timer chancery-files@.service chancery-agent.service chancery-server.service
fi
