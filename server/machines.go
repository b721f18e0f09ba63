package server

import (
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/bundle/distribute"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/machine"
)

// openMachines creates the registry of enrolled machines. listen returns the address of the issuance API, which is
// known only after Listen.
func openMachines(s *replicaState, d *distribute.Distributor, listen func() net.Addr) (*machine.Registry, error) {
	c := s.settings
	return machine.Open(c.Machines, machine.Env{
		Replica: s.authority.Replica, Rows: s.rows, StatusRecords: s.statusRecords, Profile: s.settings.profile,
		Sealer:      s.sealer,
		Address:     func() string { return outsideAddress(listen().(*net.TCPAddr), c.ServerNames) },
		Revocations: d,
		Log:         s.log, ActorOf: access.ActorOf, RecordRead: s.reads.Record, Logger: s.logger, Metrics: s.registry,
		ContactsFile: c.Storage.store.Beside("machine-contacts"),
	})
}

// machineProblems reports the machines that this replica refuses because a restore has lost them.
func machineProblems(machines *machine.Registry) []health.Finding {
	why := machines.Dropped.Describe()
	if why == "" {
		return nil
	}
	return []health.Finding{health.Found("machine.unknown", health.Warning, "machines", "%s", why)}
}

// outsideAddress guesses where machines reach the server: at the address that it listens on or, if that is every
// address, at the first of serverNames that is not local, or else at the host's name.
func outsideAddress(addr *net.TCPAddr, names []string) string {
	if !addr.IP.IsUnspecified() {
		return addr.String()
	}
	host, _ := os.Hostname()
	isOutside := func(name string) bool {
		ip, _ := netip.ParseAddr(name)
		return name != "localhost" && !ip.IsLoopback()
	}
	if i := slices.IndexFunc(names, isOutside); i >= 0 {
		host = names[i]
	}
	return net.JoinHostPort(host, strconv.Itoa(addr.Port))
}
