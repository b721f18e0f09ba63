package syncwire

import (
	"fmt"
	"strings"
)

// The protocol's number rises by one with each minor release. A release runs beside the previous one, and so accepts
// that one's number and every later one: the newer of two peers knows whether they fit.
const (
	// Protocol is the number that this release sends.
	Protocol = 10
	// OldestProtocol is the lowest number that it accepts, and OldestRelease names its release in messages.
	OldestProtocol = 9
	OldestRelease  = "0.9.0"

	// Unnumbered is the protocol of release 0.9.0, the last that sends no number.
	Unnumbered = 9
)

// Peer is what an agent, a command or a CA says of itself where it connects.
type Peer struct {
	// Protocol is the number that it has sent, or 0.
	Protocol uint32
	// Release is the release that it reports. It is UnknownRelease if its message has no such field.
	Release string
}

// Numbered returns a peer whose message has a protocol number, but no release.
func Numbered(protocol uint32) Peer { return Peer{protocol, UnknownRelease} }

// Speaks returns the peer's protocol. Without a number, only the release tells 0.9.0 from its predecessors: 0.8.0 names
// itself, and earlier ones report no release.
func (p Peer) Speaks() uint32 {
	switch {
	case p.Protocol != 0:
		return p.Protocol
	case p.Release == "" || strings.TrimPrefix(p.Release, "v") == "0.8.0":
		return Unnumbered - 1
	}
	return Unnumbered
}

// Check returns a TooOld if this release cannot work with the peer. role names the peer, such as "agent".
func (p Peer) Check(role string) error {
	if p.Speaks() < OldestProtocol {
		return TooOld{role}
	}
	return nil
}

// TooOld is the refusal of a peer that would ignore or misread parts of this release's messages.
type TooOld struct{ Role string }

// Error names the peer and the remedy.
func (e TooOld) Error() string {
	return fmt.Sprintf("the %s is too old to work with a newer Chancery; %s", e.Role, e.Remedy())
}

// Remedy says what the admin must do.
func (e TooOld) Remedy() string {
	return fmt.Sprintf("upgrade the %s to %s or later (docs/install/upgrades.md)", e.Role, OldestRelease)
}
