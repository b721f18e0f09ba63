package agent

import (
	"context"
	"sync/atomic"

	"github.com/chancery-project/chancery/internal/oidc"
	"github.com/chancery-project/chancery/sds/socket"
)

// ownPod identifies the pod in which a node agent runs. It is safe for concurrent use.
type ownPod struct {
	token func(context.Context) (string, error)
	known atomic.Pointer[string] // the pod's UID, once it has been read
}

// uid returns the UID of the agent's pod, from the claims of the agent's token. It need not verify the token,
// because a server does so before it lists any pod. It returns "" if the token cannot be read. The agent then cannot
// authenticate either, and reports that.
func (o *ownPod) uid() string {
	if uid := o.known.Load(); uid != nil {
		return *uid
	}
	raw, _ := o.token(context.Background())
	var claims struct {
		Kubernetes struct {
			Pod struct {
				UID string `json:"uid"`
			} `json:"pod"`
		} `json:"kubernetes.io"`
	}
	if oidc.UnverifiedClaims(raw, &claims) == nil {
		o.known.Store(&claims.Kubernetes.Pod.UID)
	}
	return claims.Kubernetes.Pod.UID
}

// contains reports whether a peer runs in the agent's pod.
func (o *ownPod) contains(p socket.Peer) bool {
	return (p.PodUID != "" && p.PodUID == o.uid()) || IsSibling(p)
}
