package hub

import (
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/rotate/evidence"
	"github.com/chancery-project/chancery/trust/endorsement"
)

// Limits on one agent's report.
const (
	maxNotEnforcing = 20  // lines about consumers that do not enforce CRLs
	maxText         = 200 // length of one such line, or of an agent's reason for rejecting an update
)

// report is what an agent says about itself in its last request, besides what reportQuota limits. It is self-reported,
// and immutable.
type report struct {
	refused      string   // why the agent rejected the last update, if it did
	notEnforcing []string // its notices about checks that it or its consumers omit
	nodeMode     bool     // it asks for the pods of its node

	nearLimits  []*chanceryv1.Capacity     // the limits that it is near
	recoveryKey string                     // the pin of its recovery key; empty if none or invalid
	release     string                     // its release, or "other" if that is malformed
	findings    []*chanceryv1.AgentFinding // its health findings about itself
}

// reportOf returns the report of a request, without what is invalid or too long.
func reportOf(m *chanceryv1.SyncRequest) report {
	lines := m.GetNotEnforcing()
	lines = lines[:min(len(lines), maxNotEnforcing)]
	for i := range lines {
		lines[i] = text.Shorten(lines[i], maxText)
	}
	recoveryKey, _ := endorsement.ParsePin(m.GetRecoveryKey()) // empty if it is invalid
	return report{
		refused: text.Shorten(m.GetRefused(), maxText), notEnforcing: lines, nodeMode: m.GetNode(),
		nearLimits: validLimits(m.GetNearLimits()), recoveryKey: recoveryKey, release: validRelease(m.GetRelease()),
		findings: validFindings(m.GetFindings()),
	}
}

// checkRequest validates a request, with the fields of all resource types. An error closes the stream.
func checkRequest(m *chanceryv1.SyncRequest, types []resourceType) error {
	if n := len(m.GetServed()); n > syncwire.MaxServed {
		return status.Errorf(codes.InvalidArgument, "%d served SVIDs reported; the limit is %d", n, syncwire.MaxServed)
	}
	for _, x := range m.GetServed() {
		if len(x.GetSpiffeId()) > 2048 || len(x.GetSerial()) > 20 || len(x.GetCertificateHash()) > 32 {
			return status.Errorf(codes.InvalidArgument,
				"reported SVID is too large: ID %d bytes, serial %d, hash %d; the limits are 2048, 20 and 32",
				len(x.GetSpiffeId()), len(x.GetSerial()), len(x.GetCertificateHash()))
		}
		if len(x.GetIssuer()) > 64 || len(x.GetPodHash()) > 32 {
			return status.Errorf(codes.InvalidArgument,
				"reported SVID is too large: issuer key ID %d bytes, pod hash %d; the limits are 64 and 32",
				len(x.GetIssuer()), len(x.GetPodHash()))
		}
	}
	if n := len(m.GetDocumentMark().GetMac()); n > syncwire.MaxMarkMAC {
		return status.Errorf(codes.InvalidArgument, "high-water mark MAC is %d bytes long; the limit is %d",
			n, syncwire.MaxMarkMAC)
	}
	if err := evidence.Check(m.GetConsumers(), time.Now()); err != nil {
		return status.Error(codes.InvalidArgument, err.Error())
	}
	for _, t := range types {
		if err := t.check(m); err != nil {
			return err
		}
	}
	return checkDomains(m)
}
