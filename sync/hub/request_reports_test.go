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
		before := *h.current
		if h.requestReports(); (h.current.version > before.version) != prompt {
			t.Errorf("%d bytes: version %d follows %d", size, h.current.version, before.version)
		}
		h.PushCheckpoints(time.Now())
		if h.current.version != before.version+1 || h.current.content != before.content {
			t.Errorf("%d bytes: update %d of content %d follows %d", size, h.current.version, h.current.content, before.version)
		}
	}
}
