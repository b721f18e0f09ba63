package syncwire_test

import (
	"strings"
	"testing"

	"github.com/chancery-project/chancery/api/syncwire"
)

func TestOnlyAPeerBeforeThePreviousReleaseIsRefused(t *testing.T) {
	for peer, admitted := range map[syncwire.Peer]bool{
		{Release: "0.9.0"}:   true,
		{Release: "devel"}:   true,
		{Release: "0.8.0"}:   false,
		{Release: "v0.8.0"}:  false,
		{}:                   false,
		syncwire.Numbered(0): true,
		syncwire.Numbered(8): false,
		syncwire.Numbered(syncwire.OldestProtocol): true,
		syncwire.Numbered(syncwire.Protocol + 1):   true,
		// A number overrules the release, which a build may stamp as it likes.
		{Protocol: syncwire.Protocol}:                   true,
		{Protocol: syncwire.Protocol, Release: "0.8.0"}: true,
		{Protocol: 8, Release: "0.9.0"}:                 false,
	} {
		err := peer.Check("agent")
		if (err == nil) != admitted || (err != nil && !strings.Contains(err.Error(), "upgrade the agent to 0.9.0")) {
			t.Errorf("%+v: got %v", peer, err)
		}
	}
}
