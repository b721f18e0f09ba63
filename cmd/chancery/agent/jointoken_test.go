package agent

import (
	"strings"
	"testing"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/machine/join"
)

func TestTokenGivenAsItsFileIsNotEchoed(t *testing.T) {
	token, err := join.EncodeJoinToken(&adminv1.JoinTokenContent{
		Secret: make([]byte, 32), Pin: make([]byte, 16), TrustDomain: "example.org", Servers: []string{"127.0.0.1:1"},
	})
	if err != nil {
		t.Fatal(err)
	}
	_, err = (&options{tokenFile: token}).joinToken()
	if err == nil || !strings.Contains(err.Error(), "--join-file takes the path") ||
		strings.Contains(err.Error(), token) {
		t.Errorf("got %v", err)
	}
}
