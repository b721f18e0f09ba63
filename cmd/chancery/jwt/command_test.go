package jwt

import (
	"errors"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/api/adminv1"
)

func TestUnconfirmedTaintIsIncomplete(t *testing.T) {
	for _, list := range []*adminv1.JWTKeyList{{AgentsBehind: 1}, {ReplicasBehind: []string{"b"}}, {Error: "no key"}} {
		e, ok := errors.AsType[*cli.ExitError](incompleteTaint("k", list))
		if !ok || e.Code != 2 || !strings.HasPrefix(e.Error(), "INCOMPLETE: the taint of key k is stored") {
			t.Errorf("%v: %v", list, e)
		}
	}
	if err := incompleteTaint("k", new(adminv1.JWTKeyList)); err != nil {
		t.Error(err)
	}
}
