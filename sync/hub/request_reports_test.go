package hub

import (
	"strings"
	"testing"
	"time"
)

func TestOnlyALargeUpdateDelaysARequestForReports(t *testing.T) {
	for size, prompt := range map[int]bool{1: true, pushBytes: false} {
		h := New(Config{})
		publish(t, h, crl(strings.Repeat("x", size)))
		before := *h.updates.current
		if h.requestReports(); (h.updates.current.version > before.version) != prompt {
			t.Errorf("%d bytes: version %d follows %d", size, h.updates.current.version, before.version)
		}
		h.PushCheckpoints(time.Now())
		if h.updates.current.version != before.version+1 || h.updates.current.content != before.content {
			t.Errorf("%d bytes: update %d of content %d follows %d", size, h.updates.current.version, h.updates.current.content, before.version)
		}
	}
}
