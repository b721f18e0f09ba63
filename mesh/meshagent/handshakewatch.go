package meshagent

import (
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/agent"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/mesh/handshakes"
	"github.com/chancery-project/chancery/sds/socket"
)

// watchTime is how long a rotation waits for failed handshakes after an SVID has moved to another root, if the agent's
// proxies have traffic.
const watchTime = 15 * time.Second

// handshakeWatch turns the handshakes that proxies report into evidence for rotations. The zero value is ready, and it
// is safe for concurrent use.
type handshakeWatch struct {
	log handshakes.Log

	mu        sync.Mutex // guards the rest
	moved     time.Time  // when an SVID last moved to another root
	movedFrom []byte     // that SVID's earlier issuer
}

// record takes a handshake that a proxy has reported.
func (w *handshakeWatch) record(peer socket.Peer, h handshakes.Handshake) {
	w.log.Record(peer.PodUID, h)
}

// RootChanged implements agent.Observer.
func (w *handshakeWatch) RootChanged(podUID string, oldIssuer []byte) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.moved = time.Now()
	w.movedFrom = oldIssuer
	w.log.Moved(podUID)
}

// programs reports the failed handshakes of workloads. After an SVID has moved to another root, it makes the rotation
// wait for watchTime. The rotation could otherwise remove the old root before the first call fails.
func (w *handshakeWatch) programs(workloads map[string]agent.Workload) (all []*chanceryv1.ReportedProgram) {
	for _, f := range w.log.Failures(func(podUID string) bool { _, known := workloads[podUID]; return known }) {
		if of := workloads[f.Workload]; !of.Revoked() {
			all = append(all, &chanceryv1.ReportedProgram{
				Name: f.Who, Pod: of.Pod, Why: f.Does, Failure: syncwire.FailedHandshake,
				FailingFor: durationpb.New(max(0, time.Since(f.Since))),
			})
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if time.Since(w.moved) < watchTime && w.log.Active() {
		all = append(all, &chanceryv1.ReportedProgram{
			Name: "the agent's proxies", Stuck: true, Issuer: w.movedFrom,
			Why: "are watched for failed handshakes for " + text.Duration(watchTime),
		})
	}
	return all
}
