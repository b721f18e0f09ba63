package adminflags

import (
	"testing"

	"github.com/spf13/cobra"
)

func TestAgainRepeatsARemoteAddress(t *testing.T) {
	var f Flags
	cmd := new(cobra.Command)
	f.Add(cmd)
	if err := cmd.ParseFlags([]string{"--admin", "tls://[::1]:8445", "--admin-credentials", "alice's keys"}); err != nil {
		t.Fatal(err)
	}
	got := f.Again()
	want := ` --admin 'tls://[::1]:8445' --admin-credentials 'alice'\''s keys'`
	if got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
