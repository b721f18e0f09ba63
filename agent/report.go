package agent

import (
	"cmp"
	"encoding/hex"
	"errors"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/sds/consumers"
	"github.com/chancery-project/chancery/sync/client"
)

// Limits of a report, which keep it within those of an answer on Sync.
const (
	maxReportedIdentities = 100
	maxReportedConsumers  = 16
	maxReportedSVIDs      = 8

	// MaxReportedNames limits a list of rejected resources, or of unknown ones.
	MaxReportedNames = 3
	// MaxReportedName limits the bytes of a name.
	MaxReportedName = 200
	// MaxReportedText limits the bytes of a message.
	MaxReportedText = 500
)

// report answers a server's query about a workload, for `chancery why`. It returns an encoded
// adminv1.AgentReport, or nil. The report holds no key and no token.
func (a *assembly) report(podUID string) []byte {
	out := &adminv1.AgentReport{Time: timestamppb.Now()}
	if _, isNode := a.mode.(*node); !isNode {
		podUID = ""
	}
	a.mode.describe(podUID, out)
	out.Refusals = a.refusals.list(podUID)
	a.extensions.describe(podUID, out)
	all := a.table.Consumers(podUID)
	streams := a.server.Streams.Status()
	slices.SortFunc(all, func(a, b consumers.Consumer) int {
		return cmp.Or(urgency(b)-urgency(a), strings.Compare(a.Name, b.Name))
	})
	for _, c := range all[:min(len(all), maxReportedConsumers)] {
		out.Consumers = append(out.Consumers, describeConsumer(c, streams))
	}
	out.Omitted += uint32(len(all) - len(out.Consumers))
	data, err := proto.Marshal(out)
	if err != nil {
		return nil
	}
	return data
}

// urgency ranks a consumer for the report: 2 if it is connected and has rejected an update, 1 if it is only connected,
// and otherwise 0.
func urgency(c consumers.Consumer) int {
	if !c.Connected {
		return 0
	}
	return 1 + min(len(c.Rejections), 1)
}

// describeConsumer returns a consumer's latest SVIDs, its rejections, and the unknown names that its streams request.
func describeConsumer(c consumers.Consumer, streams []sds.StreamStatus) *adminv1.AgentConsumer {
	out := &adminv1.AgentConsumer{
		Name: text.Clip(c.Name, MaxReportedName), Connected: c.Connected, HasRoots: c.HasRoots,
		BundleGeneration: c.Generation, WorkloadApi: c.API == sds.APIX509SVID || c.API == sds.APIX509Bundles,
	}
	for _, s := range c.SVIDs[max(0, len(c.SVIDs)-maxReportedSVIDs):] {
		serial, _ := hex.DecodeString(s.Serial) // a damaged one matches no SVID
		out.Svids = append(out.Svids, &adminv1.InspectedCertificate{
			Serial: serial, Issuer: s.Issuer, NotAfter: timestamppb.New(s.NotAfter), Acknowledged: s.Acknowledged,
		})
	}
	for _, x := range c.Rejections[:min(len(c.Rejections), MaxReportedNames)] {
		out.Rejections = append(out.Rejections, &adminv1.ProxyRejection{
			Resource: text.Clip(x.Resource, MaxReportedName), Message: text.Clip(x.Message, MaxReportedText),
		})
	}
	for _, st := range streams {
		if consumers.ProcessOf(st.Peer) != c.Process {
			continue
		}
		for _, r := range st.Resources {
			if r.Unknown && len(out.UnknownNames) < MaxReportedNames {
				out.UnknownNames = append(out.UnknownNames, text.Clip(r.Name, MaxReportedName))
			}
		}
	}
	return out
}

// observe records the result of a request for an SVID.
func (k *IdentityManager) observe(err error) {
	message := ""
	if err != nil {
		message = text.Shorten(err.Error(), MaxReportedText)
	}
	k.lastError.Store(message)
	refused, _ := errors.AsType[*client.Refused](err)
	k.lastRefusal.Store(refused)
	k.observeRevocation(err)
	if id, _ := k.Current(); err == nil {
		k.refusedRenewal.Store(nil)
	} else if id != nil && refusedForChain(err) {
		k.refusedRenewal.CompareAndSwap(nil, &refusal{refused.Message, time.Now()})
	}
}

// refusalReason returns the reason with which a server has refused the last request for an SVID, or "".
func (k *IdentityManager) refusalReason() string {
	if r := k.lastRefusal.Load(); r != nil {
		return r.Reason
	}
	return ""
}

func (k *IdentityManager) describe(name string) *adminv1.AgentIdentity {
	out := &adminv1.AgentIdentity{Name: text.Clip(name, MaxReportedName)}
	out.Error, _ = k.lastError.Load().(string)
	if id, _ := k.Current(); id != nil {
		out.BundleGeneration = id.Bundle.Generation()
		out.Svid = &adminv1.InspectedCertificate{
			SpiffeId: id.ID.String(), Serial: id.Leaf().SerialNumber.Bytes(), Issuer: id.Leaf().AuthorityKeyId,
			NotAfter: timestamppb.New(id.NotAfter()),
		}
	}
	return out
}

// misannotated reports whether the last request was refused because of the pod's own annotation. That is a mistake of
// the pod's team, and no failure of the agent.
func (k *IdentityManager) misannotated() bool {
	return k.requester.registration == "" && k.refusalReason() == "CHOICE_INVALID"
}
