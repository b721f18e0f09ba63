# /etc/chancery/agent.yaml: serves the enrollment of `chancery join`. See docs/config.md.
machine: {stateDir: /var/lib/chancery-agent}
socket: /run/chancery/agent.sock
