package jwt

import (
	"errors"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/cmd/chancery/internal/cli"
	"github.com/chancery-project/chancery/internal/api/jwtv1"
)

func TestUnconfirmedTaintIsIncomplete(t *testing.T) {
	for _, list := range []*jwtv1.JWTKeyList{{AgentsBehind: 1}, {ReplicasBehind: []string{"b"}}, {Error: "no key"}} {
		e, ok := errors.AsType[*cli.ExitError](incompleteTaint("k", list))
		if !ok || e.Code != 2 || !strings.HasPrefix(e.Error(), "INCOMPLETE: the taint of key k is stored") {
			t.Errorf("%v: %v", list, e)
		}
	}
	if err := incompleteTaint("k", new(jwtv1.JWTKeyList)); err != nil {
		t.Error(err)
	}
}
