package capture

import (
	"slices"
	"testing"
)

// The lists come from a pod's annotations and go into firewall rules, so only plain values may pass.
func FuzzLists(f *testing.F) {
	for _, seed := range []string{
		"80, 443", "0", "65536", "10.1.2.3/8 ::1", "::ffff:1.2.3.4/100", "fe80::1%eth0",
	} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, list string) {
		if ports, _ := ParsePorts(list); len(ports) > maxExclusions || slices.Contains(ports, 0) {
			t.Errorf("accepted the ports %v", ports)
		}
		networks, _ := ParseNetworks(list)
		for _, n := range networks {
			if !n.IsValid() || n != n.Masked() || n.Addr().Is4In6() {
				t.Errorf("accepted the network %v", n)
			}
		}
		addresses, _ := ParseAddresses(list)
		for _, a := range addresses {
			if !a.IsValid() || a.Zone() != "" || a.Is4In6() {
				t.Errorf("accepted the address %v", a)
			}
		}
	})
}
