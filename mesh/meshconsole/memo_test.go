package meshconsole

import (
	"bytes"
	"strings"
	"testing"
)

func TestMemoParsesOnlyWhatChanged(t *testing.T) {
	var m memo[string]
	for _, c := range []struct{ settings, inputs, want, parsed string }{
		{"1", "a b a", "a1 b1", "ab"},
		{"1", "c b", "c1 b1", "c"},
		{"1", "a b", "a1 b1", "a"}, // a was dropped
		{"2", "a b", "a2 b2", "ab"},
	} {
		parsed := ""
		all := m.parse(c.settings, bytes.Fields([]byte(c.inputs)), func(data []byte) string {
			parsed += string(data)
			return string(data) + c.settings
		})
		if got := strings.Join(all, " "); got != c.want || parsed != c.parsed {
			t.Errorf("%+v: got %q after parsing %q", c, got, parsed)
		}
	}
}
