package applications

import (
	"os"
	"strings"
	"testing"
)

// row is the start of a row in the manual's tables of what a proxy changes.
type row string

const (
	noFallback     row = "A client never tries its second address"
	portIsOpen     row = "A port always seems open"
	sharedAddress  row = "All clients share one address"
	strictHTTP     row = "Unusual HTTP is rejected or changed"
	lateGreeting   row = "A server that speaks first starts a second late"
	halfClosedHTTP row = "An HTTP/1 client that closes its sending side cancels its request"
	resemblesHTTP  row = "A first line that resembles HTTP is refused"
	plaintextLoss  row = "Plaintext from a client that closes at once can be lost"
	noGoAway       row = "A server's GOAWAY does not reach the client"
	needsAgent     row = "New addresses fail while the agent is down"
)

// sharedIP is the address at which an application sees every client.
const sharedIP = "192.88.99.6"

func TestTheManualHasEachDifference(t *testing.T) {
	page, err := os.ReadFile("../../docs/traffic/injection.md")
	check(t, err)
	_, section, _ := strings.Cut(string(page), "\n## What changes for applications\n")
	section, _, _ = strings.Cut(section, "\n## ")
	for _, r := range []row{
		noFallback, portIsOpen, sharedAddress, strictHTTP, halfClosedHTTP, resemblesHTTP, lateGreeting, plaintextLoss,
		noGoAway, needsAgent,
	} {
		if !strings.Contains(section, "\n| **"+string(r)) {
			t.Errorf("no row starts with %q", r)
		}
	}
}
