package agent

import (
	"errors"
	"maps"

	"github.com/chancery-project/chancery/internal/collect"
)

// podTable holds the pods of a node, and knows how current they are. The zero value is empty. It has no lock of its
// own, because a pod must join the table together with its start in the pool.
type podTable struct {
	byUID  map[string]*pod
	byName map[[2]string]*pod // by namespace and name; nil until find needs it after a change

	listed    bool // a synced server has listed the pods since the start
	following bool // the stream that sent the list is still open
}

func (t *podTable) add(p *pod) {
	t.byUID = collect.Put(t.byUID, p.uid, p)
	t.byName = nil
}

// completeList records that a server's list has been applied, and removes the pods that it lacked.
func (t *podTable) completeList(gone map[string]*pod) {
	maps.DeleteFunc(t.byUID, func(uid string, _ *pod) bool { return gone[uid] != nil })
	t.byName = nil
	t.listed = true
	t.following = true
}

// find returns the pod with a UID or, without one, a name. It returns nil if there is none.
func (t *podTable) find(namespace, name, uid string) *pod {
	if uid != "" {
		return t.byUID[uid]
	}
	if t.byName == nil {
		t.byName = make(map[[2]string]*pod, len(t.byUID))
		for _, p := range t.byUID {
			spec := p.spec.Load()
			t.byName[[2]string{spec.Namespace, spec.Name}] = p
		}
	}
	return t.byName[[2]string{namespace, name}]
}

var errNotFollowing = errors.New("no server has listed the pods of this node since the last connection ended")

// mayBeIncomplete returns an error if the table may have missed a new pod.
func (t *podTable) mayBeIncomplete() error {
	if !t.following {
		return errNotFollowing
	}
	return nil
}
