package capture

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"

	"github.com/google/nftables"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// hostSysctl is a global setting, which the kernel offers for writing only in its initial network namespace.
var hostSysctl = "/proc/sys/net/core/netdev_max_backlog"

// Apply installs the rules in the current network namespace, and atomically replaces those of an earlier call. It
// refuses to change the node's namespace, which it recognizes by the node's addresses.
func Apply(node []netip.Addr, e Exclusions) error { return apply(node, e, replace) }

// apply installs the capture rules with install. Their addresses and routes come first, because a proxy that finds the
// rules does not ask again.
func apply(node []netip.Addr, e Exclusions, install func(*nftables.Conn, Exclusions) error) error {
	local, err := podAddresses(node)
	if err != nil {
		return err
	}
	if err := addSources(local); err != nil {
		return err
	}
	tuneTCP(HasMaxRTO())
	return withTables(func(c *nftables.Conn) error { return install(c, e) })
}

// podAddresses returns the addresses of the current network namespace, or a Refusal if that is the node's.
func podAddresses(node []netip.Addr) ([]netip.Addr, error) {
	local, err := localAddresses()
	if err != nil {
		return nil, fmt.Errorf("listing the network namespace's addresses: %w", err)
	}
	if err := refuseHost(node, local); err != nil {
		return nil, Refusal{err}
	}
	return local, nil
}

// withTables calls install with a connection to nftables.
func withTables(install func(*nftables.Conn) error) error {
	c, err := nftables.New(nftables.WithSockOptions(func(c *netlink.Conn) error {
		// Each rule is echoed and acknowledged before any reply is read. This overrides rmem_max, given NET_ADMIN.
		return c.SetReadBuffer(4 << 20)
	}))
	if err == nil {
		err = install(c)
	}
	return explain("installing the nftables rules", err)
}

// explain wraps the error of an operation, with the remedy for a missing privilege or kernel feature. It returns nil
// for nil.
func explain(operation string, err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, os.ErrPermission):
		return fmt.Errorf("%s: permission denied; run as root with the capability NET_ADMIN", operation)
	case errors.Is(err, unix.ENOENT), errors.Is(err, errors.ErrUnsupported), errors.Is(err, unix.EPROTONOSUPPORT):
		return fmt.Errorf("%s: the kernel must be Linux 5.2 or later with nf_tables, nft_chain_nat, nft_nat and "+
			"nft_redir, and for a waypoint nft_reject_inet: %w. %s", operation, err, sandboxAdvice)
	}
	return fmt.Errorf("%s: %w", operation, err)
}

func localAddresses() ([]netip.Addr, error) {
	all, err := net.InterfaceAddrs()
	var local []netip.Addr
	for _, a := range all {
		if p, err := netip.ParsePrefix(a.String()); err == nil {
			local = append(local, p.Addr())
		}
	}
	return local, err
}

// refuseHost returns an error if the current network namespace, which has the local addresses, may be the node's.
func refuseHost(node, local []netip.Addr) error {
	const refusal = "refusing to capture the node's traffic: %s; a pod with hostNetwork cannot have a proxy"
	if len(node) == 0 {
		return errors.New("the node's IP address is required, to verify that this is not its network namespace")
	}
	for _, a := range node {
		if slices.Contains(local, a) {
			return fmt.Errorf(refusal, "this network namespace has the node's address "+a.String())
		}
	}
	if info, err := os.Stat(hostSysctl); err == nil && info.Mode()&0o200 != 0 {
		return fmt.Errorf(refusal, "this is the host's network namespace")
	}
	return nil
}

func newTable() *nftables.Table {
	return &nftables.Table{Family: nftables.TableFamilyINet, Name: "chancery"}
}

// replace deletes any earlier rules and adds the new ones, in one transaction.
func replace(c *nftables.Conn, e Exclusions) error {
	table := c.AddTable(newTable()) // so that the deletion cannot fail
	c.DelTable(table)
	return fill(c, c.AddTable(table), e)
}

// installOnce installs the rules, but never changes existing ones. A pod's first request comes from its proxy, so no
// later container can widen the exclusions. The name of an empty chain records their hash, so that a restarted proxy
// may repeat its request.
func installOnce(c *nftables.Conn, e Exclusions) error {
	table := newTable()
	record := fmt.Sprintf("exclusions-%x", sha256.Sum256(fmt.Append(nil, e)))
	chains, err := c.ListChainsOfTableFamily(table.Family)
	if err != nil {
		return err
	}
	chains = slices.DeleteFunc(chains, func(c *nftables.Chain) bool { return c.Table.Name != table.Name })
	if slices.ContainsFunc(chains, func(c *nftables.Chain) bool { return c.Name == record }) {
		return nil
	}
	if len(chains) > 0 {
		return Refuse("the pod already has other rules, which cannot be changed; recreate the pod")
	}
	c.AddChain(&nftables.Chain{Table: c.CreateTable(table), Name: record})
	return fill(c, table, e)
}

// fill adds the rules and commits the transaction.
func fill(c *nftables.Conn, table *nftables.Table, e Exclusions) error {
	add := func(name string, kind nftables.ChainType, hook *nftables.ChainHook, at *nftables.ChainPriority,
		rules []rule,
	) {
		chain := c.AddChain(&nftables.Chain{Table: table, Name: name, Type: kind, Hooknum: hook, Priority: at})
		for _, r := range rules {
			c.AddRule(&nftables.Rule{Table: table, Chain: chain, Exprs: r})
		}
	}
	const filter, nat = nftables.ChainTypeFilter, nftables.ChainTypeNAT
	add("forgery", filter, nftables.ChainHookPrerouting, nftables.ChainPriorityRaw, forgeryRules())
	add("inbound", nat, nftables.ChainHookPrerouting, nftables.ChainPriorityNATDest, inboundRules(e))
	add("outbound", nat, nftables.ChainHookOutput, nftables.ChainPriorityNATDest, outboundRules(e))
	add("source", nat, nftables.ChainHookPostrouting, nftables.ChainPriorityNATSource, sourceRules())
	return c.Flush()
}
