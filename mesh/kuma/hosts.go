package kuma

// Hosts returns the DNS names and IP addresses of all external services, including the closed ones and those that
// clients cannot dial by their own host. Other objects must not open them, or clients could avoid the permissions.
func (m *Mesh) Hosts() map[string]bool {
	all := map[string]bool{}
	for _, s := range m.services {
		all[s.Backend.Address] = true
	}
	for _, d := range m.Destinations {
		all[d.Hosts[0]] = true
		for _, ip := range d.Addresses[""] {
			all[ip.String()] = true
		}
	}
	return all
}
