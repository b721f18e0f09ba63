package status

import (
	"context"
	"fmt"
	"strings"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/internal/text"
)

// The states of a cert-manager Certificate. The last three are findings.
const (
	SecretCurrent = "current"
	SecretPending = "pending" // an issuance is under way
	SecretOverdue = "overdue"
	SecretExpired = "expired"
	SecretRefused = "refused"
)

// SecretStates lists those states.
var SecretStates = []string{SecretCurrent, SecretPending, SecretOverdue, SecretExpired, SecretRefused}

// Secrets counts the Certificates that use the CA. Its JSON is part of the output of `chancery status`.
type Secrets struct {
	Total  int            `json:"total"`
	States map[string]int `json:"states"` // has each of SecretStates
	// Complete is set if a replica's watch of the cluster is current.
	Complete bool `json:"complete"`
}

// String returns a sentence with the counts.
func (s Secrets) String() string {
	if !s.Complete {
		return "The Certificates of cert-manager cannot be counted now."
	}
	sentence := text.Phrase(s.Total, "Certificate of cert-manager uses", "Certificates of cert-manager use") + " this CA"
	var parts []string
	for _, state := range SecretStates {
		if n := s.States[state]; n > 0 {
			parts = append(parts, fmt.Sprint(n, " ", state))
		}
	}
	return strings.TrimSuffix(sentence+": "+strings.Join(parts, ", "), ": ") + "."
}

// fetchSecrets adds a replica's survey of Secrets to its answer.
func (a *Answer) fetchSecrets(ctx context.Context, r *client.Replica) {
	if r.GetProtocol() > 0 { // 0.9.0 lacks the RPC, and would audit a relayed call as a refusal
		a.Secrets, a.SecretsErr = adminv1.NewSecretsClient(r.Conn).SurveySecrets(ctx, new(adminv1.SurveySecretsRequest))
	}
}

// assessSecrets takes the counts from a replica whose watch is current, and returns that replica's advice. All replicas
// watch the same cluster.
func (in *Installation) assessSecrets(answers []*Answer) (advice []string) {
	var best *adminv1.SecretSurvey
	for _, a := range answers {
		if a.SecretsErr != nil {
			in.unknown("the Certificates of replica %s: %v", a.Name(), a.SecretsErr)
		} else if a.Secrets.GetEnabled() && !best.GetComplete() {
			best = a.Secrets
		}
	}
	if best == nil {
		return nil
	}
	in.Secrets = &Secrets{States: map[string]int{}, Complete: best.GetComplete()}
	for _, state := range SecretStates {
		in.Secrets.States[state] = int(best.GetCounts()[state])
		in.Secrets.Total += in.Secrets.States[state]
	}
	return best.GetAdvice()
}
