package selector

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestAnAccountIsLookedUpAgainOnlyWhenItsFileChanges(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "passwd")
	lookups := 0
	c := accountCache{file: file, lookup: func(key string) (string, error) {
		lookups++
		if key == "failing" {
			return "", errors.New("no answer")
		}
		data, err := os.ReadFile(file)
		return string(data), err
	}}
	write := func(uid string) {
		if err := os.WriteFile(file, []byte(uid), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	want := func(when, key, uid string, n int) {
		t.Helper()
		lookups = 0
		for range 3 {
			if got, _ := c.get(key); got != uid {
				t.Errorf("%s: got %q, want %q", when, got, uid)
			}
		}
		if lookups != n {
			t.Errorf("%s: %d lookups, want %d", when, lookups, n)
		}
	}
	settled := func(uid string) {
		write(uid)
		time.Sleep(settleTime) // a change time cannot be set
	}
	settled("1001")
	want("at first", "web", "1001", 1)
	want("unchanged", "web", "1001", 0)
	want("an error", "failing", "", 3)
	c.since = c.since.Add(-accountLifetime)
	want("after a minute", "web", "1001", 1)
	settled("1002")
	want("after a change of the same size", "web", "1002", 1)
	for _, uid := range []string{"1003", "1004"} {
		write(uid)
		if got, _ := c.get("web"); got != uid {
			t.Errorf("just after a change: got %q, want %q", got, uid)
		}
	}
}
