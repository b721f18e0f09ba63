package control

import (
	"path"

	"github.com/chancery-project/chancery/kube/events"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/policy"
)

// Notices returns the problems of a cluster's objects, for their authors.
func (fs *Findings) Notices(cluster string) (all []events.Notice) {
	add := func(key registry.Key, uid, reason, message string) {
		if key.Cluster == cluster && uid != "" { // an Event needs its object's UID, which a stand-in lacks
			all = append(all, events.Notice{
				APIVersion: path.Join(key.Kind.Group, key.Kind.Versions[0]), Kind: key.Kind.Kind,
				Namespace: key.Namespace, Name: key.Name.Name, UID: uid, Reason: reason, Message: message,
			})
		}
	}
	for _, s := range fs.registry.Invalid() {
		reason := events.Invalid
		intro := "it is ignored until it is fixed: "
		if s.Closed {
			reason = events.Closed
			intro = "traffic to its targets is closed until it is fixed: "
		} else if s.LastGood {
			intro = "the last valid version remains in effect: "
		}
		add(s.Key, s.UID, reason, events.Message(intro, s.Errors))
	}
	for _, o := range fs.registry.Warned() {
		reason := events.Warning
		if entry, ok := o.Value.(*registry.Entry); ok && entry.Unreadable {
			reason = events.Invalid
		}
		add(o.Key, o.UID, reason, events.Message("", o.Warnings))
	}
	for _, f := range fs.sorted(fs.coverage.objectGaps()...) {
		reason := events.Invalid
		if f.closed {
			reason = events.Closed
		} else if f.warning {
			reason = events.Warning
		}
		if o := fs.registry.Get(f.Key); o != nil {
			add(f.Key, o.UID, reason, events.Message(f.cause+"; "+f.effect, []policy.Problem(nil)))
		}
	}
	return all
}
