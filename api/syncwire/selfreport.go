package syncwire

import "google.golang.org/protobuf/types/known/timestamppb"

// The values of AgentFinding.id. Each is also an ID in the catalogue of health.
const (
	TokenExpiring      = "token.ending"
	TokenUnusable      = "token.unusable"
	RootsUnusable      = "roots.unusable"
	EnrollmentUnusable = "enrollment.unusable"
	KeyExposed         = "file.exposed"
)

// AgentFindings lists the values of AgentFinding.id.
var AgentFindings = []string{TokenExpiring, TokenUnusable, RootsUnusable, EnrollmentUnusable, KeyExposed}

// MaxFindingText limits AgentFinding.text, in bytes.
const MaxFindingText = 200

// Claim is a finding that an agent reports about itself. Its text is short and printable, but not verified.
type Claim struct {
	ID, Text string
	Hurts    *timestamppb.Timestamp // when requests begin to fail; nil if there is no such time
}

// What is shown in place of a release.
const (
	UnknownRelease = "unknown" // it did not answer
	OtherRelease   = "other"   // the text is malformed, or there are too many releases to list
)

// ChoiceRefused is part of an agent's error if the server has refused a key type or a lifetime.
const ChoiceRefused = "(CHOICE_INVALID, "
