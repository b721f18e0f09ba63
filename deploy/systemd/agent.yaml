# /etc/chancery/agent.yaml: serves the enrollment of `chancery join`. See docs/reference/config.md.
machine: {stateDir: /var/lib/chancery-agent}
socket: /run/chancery/agent.sock
