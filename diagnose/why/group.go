package why

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
)

// Subject is what a user asks about.
type Subject struct {
	// Name is NAMESPACE/NAME of a pod or a Deployment, or the name of a machine or a node, or node/NAME.
	Name, Cluster string
	// Deployment is set if the user has said that it is one.
	Deployment bool
	// Certificate is set if the user has said that Name is NAMESPACE/NAME of a cert-manager Certificate.
	Certificate bool
}

// SubjectOf applies a namespace, which may be empty, to kubectl's forms NAME, pod/NAME, deployment/NAME and
// certificate/NAME.
func SubjectOf(text, namespace, cluster string) (Subject, error) {
	s := Subject{Name: strings.TrimSpace(text), Cluster: cluster}
	kind, name, hasKind := strings.Cut(s.Name, "/")
	if hasKind && isCertificateKind(kind) && namespace != "" {
		return Subject{Name: namespace + "/" + name, Certificate: true}, nil
	}
	// Accept kubectl's longer names of kinds too, such as deployments.apps and pods.
	switch kind = strings.TrimSuffix(strings.TrimSuffix(kind, ".apps"), "s"); {
	case namespace == "" || (hasKind && kind == "node"): // the name is already complete
	case !hasKind:
		s.Name = namespace + "/" + s.Name
	case kind == "pod" || kind == "deployment" || kind == "deploy":
		s.Name = namespace + "/" + name
		s.Deployment = kind != "pod"
	default:
		return s, fmt.Errorf("with -n, give NAME, pod/NAME, deployment/NAME or certificate/NAME, not %.80q", text)
	}
	return s, nil
}

// Diagnose diagnoses the pod or machine with the subject's name, as Inspector.Run does. If there is none, it diagnoses
// each pod of the Deployment or node with that name, or else the Certificate.
func (s Subject) Diagnose(ctx context.Context, servers *Inspector) (Report, error) {
	first, name, _ := strings.Cut(s.Name, "/")
	if s.Certificate {
		return servers.RunCertificate(ctx, first, name)
	}
	// Without a namespace, certificate/NAME may also be a pod in a namespace of that name, which comes first.
	mayBeCertificate := name != "" && !s.Deployment && isCertificateKind(first)
	q, err := ParseSubject(s.Name, s.Cluster)
	var report Report
	if err == nil && !s.Deployment {
		if report, err = servers.Run(ctx, q); err == nil && !report.missing {
			return report, nil
		}
	}
	group, members, listErr := s.Members(ctx, servers.Replicas)
	switch {
	case len(members) > 0:
	case s.Deployment:
		return report, cmp.Or(listErr, errors.New(group+" has no pods"))
	case mayBeCertificate:
		return servers.RunCertificate(ctx, "", name)
	default:
		if report.missing && strings.HasPrefix(s.Name, "node/") {
			report.Summary = plain(group + " does not exist, or has no pods. " + report.Summary)
		}
		return report, err
	}
	pods := collect.Map(members, func(m *adminv1.Member) podOrMachine { return podOrMachine{m.Cluster, m.Pod} })
	reports, err := servers.runEach(ctx, pods)
	return diagnoseGroup(group, len(pods), reports), err
}

// Members takes the subject for a Deployment or a node, and returns its pods. group names it, as in "Node a". The
// answer comes from the first server that gives one.
func (s Subject) Members(ctx context.Context, all *client.Replicas) (group string, _ []*adminv1.Member, err error) {
	namespace, name, qualified := strings.Cut(s.Name, "/")
	group = "Deployment " + s.Name
	q := &adminv1.InspectWorkloadRequest{Cluster: s.Cluster, Namespace: namespace, Pod: name, Members: true}
	if isNode := strings.TrimSuffix(namespace, "s") == "node" && !s.Deployment; isNode || !qualified {
		q = &adminv1.InspectWorkloadRequest{Cluster: s.Cluster, Machine: cmp.Or(name, namespace), Members: true}
		group = "Node " + q.Machine
	}
	ctx, cancel := context.WithTimeout(ctx, AskTimeout)
	defer cancel()
	for _, r := range all.Reached {
		var a *answer
		if a, err = adminv1.NewInspectionClient(r.Conn).InspectWorkload(ctx, q); err == nil {
			return group, a.GetMembers(), nil
		}
	}
	return group, nil, client.Explain(all.Address, err)
}

// diagnoseGroup sums up the reports on the pods of a Deployment or a node. pods is their number, which may exceed that
// of the reports.
func diagnoseGroup(group string, pods int, reports []Report) Report {
	sum := Report{Subject: strings.ToLower(group)}
	healthy := 0
	for _, r := range reports {
		if r.Verdict == Healthy {
			healthy++
		} else {
			sum.AddPod(r)
		}
	}
	if healthy > 0 {
		sum.Add("pods", OK, "", "no problem was found in %d of %s", healthy, text.Count(pods, "pod"))
	}
	if n := pods - len(reports); n > 0 {
		sum.Add("pods", Unknown, "ask about one by its name", "%s not checked", text.Phrase(n, "pod was", "pods were"))
	}
	sum.Conclude(group, "has "+text.Count(pods, "pod")+", and no problem was found", partlyChecked)
	return sum
}
