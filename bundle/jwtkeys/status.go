package jwtkeys

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/rpc"
	"github.com/chancery-project/chancery/internal/text"
)

// Status describes the keys and their problems, as ListJWTKeys does, but without an audit record.
func (c *Controller) Status() *adminv1.JWTKeyList {
	doc := c.env.Authority.Document()
	s := stateOf(c.env.Authority, doc)
	now := time.Now()
	failure := health.ErrorText(c.failure.Err())
	list := &adminv1.JWTKeyList{
		Enabled: c.settings != nil, AgentsBehind: uint32(c.publisher.agentsBehind()), Stalled: failure,
	}
	for _, k := range s.JWTKeys {
		info := &adminv1.JWTKeyInfo{
			Id: k.ID, State: string(k.State), Algorithm: string(algorithmOf(&k)), Created: timestamppb.New(k.Created),
			Since: timestamppb.New(k.Since), WaitingFor: unconfirmed(doc, &k),
		}
		if k.State == document.JWTActive && c.settings != nil {
			k.Until = k.Since.Add(c.settings.keyLifetime)
		}
		info.Until = rpc.Timestamp(k.Until)
		if len(info.WaitingFor) > 0 && time.Since(k.Since) >= stalledAfter {
			list.Stalled = cmp.Or(list.Stalled, fmt.Sprintf("%s key %s waits for replica %s",
				k.State, k.ID, strings.Join(info.WaitingFor, ", ")))
		}
		if awaitsSPIRE(s, &k, now) {
			info.Until = nil
			if time.Since(k.Since) >= stalledAfter {
				list.Stalled = cmp.Or(list.Stalled,
					fmt.Sprintf("prepared key %s waits for SPIRE to have it; run `chancery spire share "+
						"--spire-socket PATH`", k.ID))
			}
		}
		if awaitsFleet(c.settings, s, &k, now) {
			info.Until = nil
			info.WaitingForFleet = lacking(s, &k, now)
			if names := info.WaitingForFleet; len(names) > 0 && now.Sub(k.Since) >= arrivalTime {
				list.Stalled = cmp.Or(list.Stalled, fmt.Sprintf("prepared key %s waits for %s, at most until %s",
					k.ID, text.Shorten(strings.Join(names, ", "), 200), text.Time(expiry(c.settings, s, &k))))
			}
		}
		list.Keys = append(list.Keys, info)
	}
	for _, k := range s.Hierarchy().FleetJWTKeys() {
		list.FleetKeys = append(list.FleetKeys,
			&adminv1.FleetJWTKey{Id: k.ID, Cluster: k.Cluster, Added: timestamppb.New(k.Added)})
	}
	if _, err := c.Signer.Active(); err != nil && list.Enabled {
		list.Error = err.Error()
		list.Stalled = ""
		if failure != "" {
			list.Error += ": " + failure
		}
	}
	return list
}

// Problems returns the findings about the keys of a fleet.
func (c *Controller) Problems() []health.Finding {
	out := c.algorithmProblems()
	s := currentState(c.env.Authority)
	for i := range s.Downstream {
		if x := &s.Downstream[i]; x.JWT.Refused != "" {
			out = append(out, health.Found("jwt.refused", health.Warning, "cluster "+s.Downstream.Name(x),
				"has a JWT key that the fleet does not accept: %s", x.JWT.Refused))
		}
	}
	served := c.env.Readers > 0 || c.Discovery.servesFleet(s)
	if n := len(s.JWTKeys.Published()) + len(s.Hierarchy().FleetJWTKeys()); served && n > cloudKeys {
		out = append(out, health.Found("jwt.too-many-keys", health.Warning, "the JWT key set",
			"has %d keys, but AWS and Azure accept only %d", n, cloudKeys))
	}
	return out
}

// algorithmProblems reports a configured algorithm that waits for the document's format.
func (c *Controller) algorithmProblems() []health.Finding {
	doc := c.env.Authority.Document()
	if c.settings == nil || c.keys.nextAlgorithm(doc) == c.settings.algorithm {
		return nil
	}
	return []health.Finding{health.Found("jwt.key-type", health.Warning, "jwt.keyType",
		"is %s, but tokens are signed with %s until `chancery state upgrade` raises the state's format from %d to %d",
		c.settings.algorithm, c.keys.nextAlgorithm(doc), doc.Format, document.FormatES384)}
}
