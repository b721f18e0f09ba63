package signer

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"
	"unicode/utf8"

	"github.com/chancery-project/chancery/csr"
)

// A request that is pending for a minute is reported as an error, unless its pod is gone or its identity is revoked.
func TestOverdueRequestsAreReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		refused := func(reason string) error { return &Refusal{Reason: reason, Detail: "detail"} }
		for name, c := range map[string]struct {
			err     error
			failure string
		}{
			"pod gone":         {refused(csr.ReasonPodGone), ""},
			"identity revoked": {refused(csr.ReasonRevoked), ""},
			"throttled":        {refused(csr.ReasonBusy), ""},
			"no issuer":        {refused(csr.ReasonNotReady), csr.ReasonNotReady},
			"status not written": {
				errors.New("forbidden"), "1 request has been pending for more than 1 min; shop/web: forbidden",
			},
			"not tried yet": {nil, "faster than they are signed"},
		} {
			r := &request{Request: Request{Namespace: "shop", Name: "web"}, since: time.Now(), err: c.err}
			l := &signerQueue{requests: map[string]*request{r.key(): r}}
			if err := l.overdueError(); err != nil {
				t.Errorf("%s: at once: %v", name, err)
			}
			time.Sleep(overdueAfter)
			if err := l.overdueError(); (err != nil) != (c.failure != "") || (err != nil && !strings.Contains(err.Error(), c.failure)) {
				t.Errorf("%s: %v, want %q", name, err, c.failure)
			}
		}
	})
}

// A long message is cut between characters, because the API server rejects invalid UTF-8.
func TestConditionMessageIsValidUTF8(t *testing.T) {
	for n := range 4 {
		if got := conditionMessage(strings.Repeat("x", n) + strings.Repeat("ü", 1000)); !utf8.ValidString(got) || len(got) > 1003 || len(got) < 990 {
			t.Errorf("%d bytes, valid %t", len(got), utf8.ValidString(got))
		}
	}
}
