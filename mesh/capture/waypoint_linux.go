package capture

import (
	"encoding/binary"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/chancery-project/chancery/mesh"
)

// ztunnel sets this mark on its sockets, which takes the capability NET_RAW or NET_ADMIN. The other bits of a mark
// belong to other programs.
const ztunnelMark, ztunnelMarkMask = 1337, 0xfff

// guardWaypoint installs the rule that resets every new connection to a waypoint's listener, except ztunnel's. The
// table is apart from that of capture, and is replaced atomically.
func guardWaypoint(c *nftables.Conn) error {
	table := c.AddTable(&nftables.Table{Family: nftables.TableFamilyINet, Name: "chancery-waypoint"})
	c.DelTable(table) // it was just added, so the deletion cannot fail
	chain := c.AddChain(&nftables.Chain{
		Table: c.AddTable(table), Name: "only-ztunnel", Type: nftables.ChainTypeFilter,
		Hooknum: nftables.ChainHookOutput, Priority: nftables.ChainPriorityFilter,
	})
	unmarked := rule{
		&expr.Meta{Key: expr.MetaKeyMARK, Register: 1}, mask(binary.NativeEndian.AppendUint32(nil, ztunnelMarkMask)...),
		&expr.Cmp{Op: expr.CmpOpNeq, Register: 1, Data: binary.NativeEndian.AppendUint32(nil, ztunnelMark)},
	}
	c.AddRule(&nftables.Rule{Table: table, Chain: chain, Exprs: slices.Concat(
		withinPod, meta(expr.MetaKeyL4PROTO, []byte{unix.IPPROTO_TCP}), toPort(mesh.WaypointPort), opens, unmarked,
		rule{&expr.Reject{Type: unix.NFT_REJECT_TCP_RST}})})
	return c.Flush()
}
