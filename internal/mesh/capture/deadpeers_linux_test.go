package capture

import (
	"os"
	"runtime"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

func TestRetransmissionsAreLimitedUnlessThePodChose(t *testing.T) {
	if os.Geteuid() != 0 && os.Getenv("CI") != "true" {
		t.Skip("network namespaces need root")
	}
	runtime.LockOSThread() // never unlocked, so the thread and its namespace end with the test
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		t.Fatal(err)
	}
	for before, want := range map[string]string{"15": "7", "20": "20", "5": "5"} {
		if err := os.WriteFile(retriesSysctl, []byte(before), 0); err != nil {
			t.Fatal(err)
		}
		err := limitRetransmissions()
		if got, _ := os.ReadFile(retriesSysctl); err != nil || strings.TrimSpace(string(got)) != want {
			t.Errorf("from %s: got %s, %v; want %s", before, got, err, want)
		}
	}
}
