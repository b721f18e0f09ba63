package agent

import (
	"context"
	"encoding/base64"
	"testing"

	"github.com/chancery-project/chancery/sds/socket"
)

func TestTheOwnPodIsKnownOnceATokenIsRead(t *testing.T) {
	var token string
	own := ownPod{token: func(context.Context) (string, error) { return token, nil }}
	if own.contains(socket.Peer{UID: 7}) {
		t.Error("without a token, a process outside any pod is in the agent's")
	}
	encode := base64.RawURLEncoding.EncodeToString
	token = encode([]byte(`{"alg":"ES256"}`)) + "." + encode([]byte(`{"kubernetes.io":{"pod":{"uid":"a"}}}`)) + ".c2ln"
	if !own.contains(socket.Peer{PodUID: "a"}) || own.contains(socket.Peer{PodUID: "b"}) {
		t.Errorf("the agent's pod is %q", own.uid())
	}
	if token = ""; own.uid() != "a" {
		t.Error("the pod is forgotten with the token")
	}
}
