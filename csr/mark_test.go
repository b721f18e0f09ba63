package csr_test

import (
	"context"
	"sync/atomic"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/sync/hub"
)

// cutOffCluster has lost its API server.
type cutOffCluster struct{ csr.Cluster }

func (cutOffCluster) CutOff() bool                 { return true }
func (cutOffCluster) UntilCutOff() context.Context { return context.Background() }

// versionFive is a hub.History that keeps the version of the last higher mark.
type versionFive struct{ seen *atomic.Uint64 }

func (versionFive) Checkpoints() []string { return nil }
func (versionFive) HighWaterMark() *chanceryv1.DocumentMark {
	return &chanceryv1.DocumentMark{Version: 5}
}

func (h versionFive) CheckHighWaterMark(_ context.Context, m *chanceryv1.DocumentMark) {
	h.seen.Store(m.GetVersion())
}

// A cut-off replica reads the mark of every authenticated caller, whether it serves the call or turns it away.
func TestMarksReachACutOffReplica(t *testing.T) {
	var seen atomic.Uint64
	w := newEndpoint(t, func(_ *endpoint, c *csr.Config) {
		for name, config := range c.Clusters {
			config.Cluster = cutOffCluster{config.Cluster}
			c.Clusters[name] = config
		}
		c.Agents = hub.New(hub.Config{History: versionFive{&seen}})
	})
	issue := func(c call) error {
		_, err := w.native(c, askNative(""))
		return err
	}
	sync := func(c call) error {
		s := must(chanceryv1.NewIssuanceClient(w.dial(nil)).Sync(w.context(c)))
		_, err := s.Recv()
		return err
	}
	newer := &chanceryv1.DocumentMark{Version: 6}
	header := func(m *chanceryv1.DocumentMark, more ...string) []string {
		return append(more, "chancery-document-mark-bin", string(must(proto.Marshal(m))))
	}
	prefer := []string{"chancery-prefer-synced", "1"}
	good := token(claims{})
	bad := token(claims{audience: "other"})
	for name, c := range map[string]struct {
		do     func(call) error
		call   call
		reason string
		want   uint64
	}{
		"served":                      {issue, bearer(good, header(newer)...), "", 6},
		"redirected":                  {issue, bearer(good, header(newer, prefer...)...), csr.ReasonCutOff, 6},
		"redirected stream":           {sync, bearer(good, header(newer, prefer...)...), csr.ReasonCutOff, 6},
		"not newer":                   {issue, bearer(good, header(&chanceryv1.DocumentMark{Version: 5})...), "", 0},
		"malformed":                   {issue, bearer(good, "chancery-document-mark-bin", "\xff"), "", 0},
		"unauthenticated":             {issue, bearer(bad, header(newer)...), csr.ReasonTokenAudience, 0},
		"unauthenticated, redirected": {issue, bearer(bad, header(newer, prefer...)...), csr.ReasonCutOff, 0},
	} {
		seen.Store(0)
		if _, reason, _ := refusal(c.do(c.call)); reason != c.reason || seen.Load() != c.want {
			t.Errorf("%s: reason %q, version %d was seen", name, reason, seen.Load())
		}
	}
}
