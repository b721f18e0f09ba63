package podauth

import (
	"crypto/sha256"
	"maps"
	"sync"

	"github.com/chancery-project/chancery/csr/satoken"
)

// minPrune is the size from which pastReviews looks for pods that are gone.
const minPrune = 1024

// pastReviews keeps the last accepted TokenReview of each pod and audience. It is read only during an outage.
type pastReviews struct {
	mu      sync.Mutex
	answers map[[sha256.Size]byte]satoken.Answer // by the digest of audiences and token
	latest  map[reviewedPod][sha256.Size]byte    // the key in answers of each pod's last token
	pruneAt int                                  // the size of latest at which put prunes next
}

type reviewedPod struct{ uid, audiences string }

func reviewDigest(audiences, token string) [sha256.Size]byte {
	return sha256.Sum256([]byte(audiences + " " + token))
}

func (r *pastReviews) get(audiences, token string) (satoken.Answer, bool) {
	digest := reviewDigest(audiences, token)
	r.mu.Lock()
	defer r.mu.Unlock()
	a, ok := r.answers[digest]
	return a, ok
}

// forget drops a token that the API server has rejected.
func (r *pastReviews) forget(audiences, token string) {
	digest := reviewDigest(audiences, token)
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.answers, digest)
}

// put replaces a pod's answer. Whenever the table has doubled, it drops the pods for which exists is false.
func (r *pastReviews) put(audiences, token string, a satoken.Answer, exists func(uid string) bool) {
	pod := reviewedPod{a.Caller.PodUID, audiences}
	digest := reviewDigest(audiences, token)
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.answers == nil {
		r.answers = map[[sha256.Size]byte]satoken.Answer{}
		r.latest = map[reviewedPod][sha256.Size]byte{}
	}
	if len(r.latest) >= max(r.pruneAt, minPrune) {
		maps.DeleteFunc(r.latest, func(p reviewedPod, digest [sha256.Size]byte) bool {
			if exists(p.uid) {
				return false
			}
			delete(r.answers, digest)
			return true
		})
		r.pruneAt = 2 * len(r.latest)
	}
	delete(r.answers, r.latest[pod])
	r.answers[digest] = a
	r.latest[pod] = digest
}
