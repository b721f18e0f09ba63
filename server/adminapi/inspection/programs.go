package inspection

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/health/delivered"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/rotate/evidence"
	"github.com/chancery-project/chancery/server/adminapi/agenthealth"
)

// maxWorkloadPrograms limits the failures and the reasons to wait that are listed for one workload.
const maxWorkloadPrograms = 10

// maxAssurances limits the programs that are described for one workload.
const maxAssurances = 100

// describePrograms adds the probes and failures of a workload's programs, and why a rotation waits for it.
func (s *Service) describePrograms(w *subject, resp *adminv1.InspectWorkloadResponse) {
	if check := s.config.Workloads; check != nil {
		resp.Workloads, _ = proto.MarshalOptions{}.MarshalAppend([]byte{}, w.survey(check)) // its texts are valid
	}
	ledger := s.config.Agents.Ledger()
	for _, f := range ledger.Programs.Failures() {
		// A failure of the node's agent itself concerns every pod on the node.
		ofNodeAgent := f.Pod == "" && f.PodKey == 0 && f.Node == w.cluster+"/"+w.node
		concerns := w.owns(f.Laggard) || (ofNodeAgent && f.Process == syncwire.TheAgent)
		if concerns && f.Kind != syncwire.FailedRenewal && len(resp.ProgramFailures) < maxWorkloadPrograms {
			resp.ProgramFailures = append(resp.ProgramFailures, f.Process+" "+f.Why)
		}
	}
	if blocked := s.config.BlockedRestart; blocked != nil && !w.isMachine() {
		if why := blocked(w.cluster, w.pod()); why != "" {
			resp.ProgramFailures = append(resp.ProgramFailures, why)
		}
	}
	for _, p := range ledger.Programs.Assurances(w.owns) {
		resp.Assurances = append(resp.Assurances, p.Process+": "+inWords(p.Why))
	}
	slices.Sort(resp.Assurances)
	resp.Assurances = text.First(resp.Assurances, maxAssurances)
	state := s.config.Authority.Document().Of(s.config.Domain)
	// A goal that is only shown holds up nothing.
	if state == nil || state.Rotation == nil || state.Succession().Goal().Shown {
		return
	}
	for _, l := range ledger.Lagging.LaggardsAt(time.Now(), w.owns) {
		if len(resp.Holds) < maxWorkloadPrograms {
			r := state.Rotation
			resp.Rotation = fmt.Sprintf("rotation %s of the %s, in phase %s", r.ID, r.Kind, r.Phase)
			resp.Holds = append(resp.Holds, cmp.Or(l.Process, l.Name)+": "+l.Why)
		}
	}
}

// survey returns the subject's part of the check of workloads.
func (w *subject) survey(check *agenthealth.Workloads) *adminv1.WorkloadSurvey {
	if w.isMachine() {
		return check.OfMachine(w.node)
	}
	var hash delivered.PodHash
	copy(hash[:], w.hash)
	return check.OfPod(w.cluster, w.node, w.pod(), hash)
}

// owns reports whether a consumer is on the machine, or in the pod.
func (w *subject) owns(l evidence.Laggard) bool {
	if w.isMachine() {
		return l.Machine == w.node
	}
	if l.PodKey != 0 && l.PodKey == evidence.PodKey([]byte(w.hash)) {
		return true
	}
	namespace, name, _ := strings.Cut(l.Pod, "/")
	return name == w.name && namespace == w.namespace && (l.Node == "" || strings.HasPrefix(l.Node, w.cluster+"/"))
}

// groupNames maps the code of each assurance to the word that is shown for it. An assurance says what shows that a
// program uses the new roots.
var groupNames = map[string]string{
	syncwire.Proven: "tested", syncwire.Acknowledged: "confirmed", syncwire.Delivered: "unconfirmed",
}

// inWords replaces the code in an assurance, "CODE: DETAILS", with its word from groupNames.
func inWords(assurance string) string {
	code, _, _ := strings.Cut(assurance, ": ")
	return groupNames[code] + assurance[len(code):]
}
