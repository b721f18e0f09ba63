package ceremony

import (
	"os"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/internal/config"
)

// FuzzCeremony checks that no input makes decoding or validation panic, and that accepted configs have unique step
// names that are safe as file names.
func FuzzCeremony(f *testing.F) {
	data, err := os.ReadFile("../../docs/security/ceremony.md")
	if err != nil {
		f.Fatal(err)
	}
	for i, block := range strings.Split(string(data), "```") {
		if i%2 == 1 {
			f.Add(strings.TrimPrefix(block, "yaml\n"))
		}
	}
	f.Add("trustDomain: a.b\nauditLog: l\noutput: o\nsteps: [{name: c, kind: crl, by: r, number: 1, nextUpdate: 2030-01-01T00:00:00Z, revoked: [{serial: ff, time: 2000-01-01T00:00:00Z}]}]")
	f.Fuzz(func(t *testing.T, text string) {
		var c Config
		if config.Decode([]byte(text), &c) != nil {
			return
		}
		if _, _, err := parse(&c); err != nil {
			return
		}
		seen := map[string]bool{}
		for _, s := range c.Steps {
			if seen[s.Name] || s.Name == "" || strings.ContainsAny(s.Name, "/.\x00") {
				t.Errorf("the name %q was taken", s.Name)
			}
			seen[s.Name] = true
		}
	})
}
