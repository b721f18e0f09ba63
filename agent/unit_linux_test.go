package agent

import (
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// ProtectSystem=strict makes the rest of /run read-only.
func TestTheSystemdUnitCanCreateTheDefaultSockets(t *testing.T) {
	unit := string(must(os.ReadFile("../deploy/systemd/chancery-agent.service")))
	writable := strings.Fields(regexp.MustCompile(`(?m)^RuntimeDirectory=(.*)$`).FindStringSubmatch(unit)[1])
	s := must(parseConfig([]byte("machine: {}\nbroker: {ids: [spiffe://a/b]}"), "agent.yaml", nil))
	for _, socket := range []string{s.Socket, s.Broker.Socket} {
		if !slices.Contains(writable, strings.TrimPrefix(path.Dir(socket), "/run/")) {
			t.Errorf("%s is in none of the runtime directories %v", socket, writable)
		}
	}
}

// A probe of any address but the loopback one lists the host's addresses.
func TestTheSystemdUnitAllowsNetlink(t *testing.T) {
	unit := must(os.ReadFile("../deploy/systemd/chancery-agent.service"))
	if !regexp.MustCompile(`(?m)^RestrictAddressFamilies=AF_.* AF_NETLINK\b`).Match(unit) {
		t.Error("RestrictAddressFamilies lacks AF_NETLINK")
	}
}
