package tlsprobe

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strconv"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
)

// The protocols that precede a handshake.
const (
	TLS      = "tls" // none
	Postgres = "postgres"
	MySQL    = "mysql"
)

// MaxTargets limits the listeners that one workload declares.
const MaxTargets = 8

// Target is where a program listens.
type Target struct {
	Protocol string
	Host     netip.Addr // invalid for the default: the loopback address of a host, or the address of a pod
	Port     uint16
}

// Parse reads [PROTOCOL://][HOST:]PORT. HOST is localhost or an IP address, because a name could lead anywhere.
func Parse(text string) (Target, error) {
	invalid := func(why string) (Target, error) {
		return Target{}, fmt.Errorf("invalid probe %.80q: %s; examples are 8443, 10.0.0.7:8443, postgres://5432 and "+
			"mysql://3306", text, why)
	}
	t := Target{Protocol: TLS}
	rest := strings.TrimSuffix(strings.ToLower(strings.TrimSpace(text)), "/")
	if scheme, after, has := strings.Cut(rest, "://"); has {
		known := map[string]string{
			TLS: TLS, "https": TLS, Postgres: Postgres, "postgresql": Postgres, MySQL: MySQL, "mariadb": MySQL,
			"grpc": TLS, "nats": TLS,
		}
		t.Protocol = known[scheme]
		rest = after
	}
	if t.Protocol == "" {
		return invalid("the protocol must be tls, postgres or mysql")
	}
	name, port, err := net.SplitHostPort(rest)
	if err != nil {
		name = ""
		port = rest
	}
	number, err := strconv.ParseUint(port, 10, 16)
	if err != nil || number == 0 {
		return invalid("it needs a port from 1 to 65535")
	}
	t.Port = uint16(number)
	if name == "" || name == "localhost" {
		return t, nil
	}
	addr, err := netip.ParseAddr(name)
	if err != nil || addr.Zone() != "" {
		return invalid("the host must be localhost or one of the machine's own IP addresses")
	}
	if !addr.IsUnspecified() { // 0.0.0.0 or ::, as copied from the program's config, means the default
		t.Host = addr.Unmap()
	}
	return t, nil
}

// ParseAll parses a list whose items may themselves be separated by commas. It omits empty and repeated ones.
func ParseAll(texts ...string) (all []Target, _ error) {
	for text := range strings.SplitSeq(strings.Join(texts, ","), ",") {
		if strings.TrimSpace(text) == "" {
			continue
		}
		t, err := Parse(text)
		if err != nil {
			return nil, err
		}
		all = collect.AppendNew(all, t)
		if len(all) > MaxTargets {
			return nil, fmt.Errorf("too many probes; the limit is %d", MaxTargets)
		}
	}
	return all, nil
}

// Canonical is ParseAll for a list that is stored or sent.
func Canonical(texts ...string) ([]string, error) {
	all, err := ParseAll(texts...)
	return collect.Map(all, Target.String), err
}

// String returns the shortest text that Parse reads as t.
func (t Target) String() string {
	text := strconv.Itoa(int(t.Port))
	if t.Host.IsValid() {
		text = netip.AddrPortFrom(t.Host, t.Port).String()
	}
	if t.Protocol != TLS {
		text = t.Protocol + "://" + text
	}
	return text
}

// OnHost returns the address to dial for a program on this host. It refuses an address of any other.
func (t Target) OnHost() (netip.AddrPort, error) {
	addr := cmp.Or(t.Host, netip.AddrFrom4([4]byte{127, 0, 0, 1}))
	if addr.IsLoopback() {
		return netip.AddrPortFrom(addr, t.Port), nil
	}
	own, err := net.InterfaceAddrs()
	if err != nil {
		return netip.AddrPort{}, fmt.Errorf("listing this host's addresses: %w", err)
	}
	for _, a := range own {
		if p, err := netip.ParsePrefix(a.String()); err == nil && p.Addr() == addr {
			return netip.AddrPortFrom(addr, t.Port), nil
		}
	}
	return netip.AddrPort{}, fmt.Errorf("%s is not an address of this host, and a probe dials no other", addr)
}

// InPod returns the address to dial for a program in a pod. It is always the pod's address, even for a loopback target,
// because the node agent that dials does not share the pod's loopback interface.
func (t Target) InPod(pod netip.Addr) (netip.AddrPort, error) {
	switch {
	case !pod.IsValid():
		return netip.AddrPort{}, errors.New("the pod's address is not known")
	case t.Host.IsValid() && !t.Host.IsLoopback() && t.Host != pod:
		return netip.AddrPort{}, fmt.Errorf("%s is not the pod's address, and a probe dials no other", t.Host)
	}
	return netip.AddrPortFrom(pod, t.Port), nil
}
