package why

import (
	"encoding/json"

	"github.com/chancery-project/chancery/health/enforcement"
)

const fixEnforcement = "give the pod a proxy that enforces it, or change the policy; see docs/reference/enforcement.md"

// checkEnforcement reports the policies that the pod's proxy, if it has one, does not enforce as written.
func (d *diagnosis) checkEnforcement() {
	var best []enforcement.Notice
	for i, a := range d.Answers {
		var notices []enforcement.Notice
		if data := a.GetEnforcement(); len(data) > 0 && json.Unmarshal(data, &notices) != nil {
			d.add("enforcement", Unknown, "use the server's version of this command", "the answer cannot be read")
			return
		}
		// Take the answer with the fewest notices, because only one replica may know of a pod's own Envoy.
		if i == 0 || len(notices) < len(best) {
			best = notices
		}
	}
	for _, n := range best {
		d.addNotice("", n)
	}
}

// addNotice adds a policy that is not enforced as written: as a problem if that leaves a gap, and otherwise as a note.
func (d *diagnosis) addNotice(prefix string, n enforcement.Notice) {
	if n.Gap() {
		d.add("enforcement", Problem, fixEnforcement, "%s%s", prefix, n)
	} else {
		d.add("enforcement", Note, "", "%s%s", prefix, n)
	}
}
