package machine

import (
	"context"
	"log/slog"
	"time"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/machine/proof"
)

// kind is a way to enroll, such as by OIDC or by TPM. Each has a file method_KEY.go, and an entry in kinds.
type kind struct {
	key string // in a MethodConfig
	// configOf returns this kind's part of a method's config. set is false if the method has none.
	configOf func(*MethodConfig) (_ verifierConfig, set bool)
}

// verifierConfig is one kind's part of a method's config.
type verifierConfig interface {
	// paths returns the fields that name files.
	paths() []*string
	// open validates the config, without reading those files. logger may be nil.
	open(logger *slog.Logger) (verifier, error)
}

// verifier checks the credentials of one enrollment method. It is safe for concurrent use.
type verifier interface {
	// rules says how to treat the method's requests and machines. The result never changes.
	rules() rules
	// CheckFiles returns an error if a file that the method's config names cannot be used.
	CheckFiles() error
	// verify checks a request, which has exactly the proofs that the rules name. Errors are of type *csr.Denial.
	verify(context.Context, attempt) (verdict, error)
}

// attempt is a request to enroll, with what its proof is checked against.
type attempt struct {
	request *adminv1.EnrollRequest
	binding proof.Binding
	mac     proof.MACKey // derives the secrets of challenges, so that any replica can check the answer
	now     time.Time
}

// verdict is what a valid request has proved. If challenge is set, it has proved nothing yet, and the machine must send
// another with the answer.
type verdict struct {
	proof.Result
	challenge *adminv1.TPMChallenge
}

// rules are the ways in which enrollment methods differ, apart from how they verify.
type rules struct {
	proofs proofs // what a request must have besides its credential
	// sharesSubjects is set if a name template tells apart several machines of one subject. Evicting one of them then
	// does not block the others.
	sharesSubjects bool
	// enrollsJobs is set if many machines may have one subject even without such a template, as the jobs of a
	// repository do. Names are then generated from the machine's key, and not from the subject. Evicting a machine
	// that has a lifetime blocks only its name.
	enrollsJobs bool
	// reusable is set if a credential can be presented many times, for up to maxAge. Only the first enrollment of its
	// subject then succeeds.
	reusable bool
	maxAge   time.Duration
}

// proofs says which of the optional parts of an EnrollRequest are present.
type proofs struct{ certificate, tpm bool }

func proofsOf(q *adminv1.EnrollRequest) proofs {
	return proofs{certificate: q.GetCertificate() != nil, tpm: q.GetTpm() != nil}
}

// asksForChallenge reports whether a request is the first of two, and so has no credential yet.
func asksForChallenge(q *adminv1.EnrollRequest) bool {
	return q.GetTpm() != nil && len(q.GetTpm().GetSecret()) == 0
}
