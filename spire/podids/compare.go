package podids

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/kube/podwatch"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/hostname"
	"github.com/chancery-project/chancery/trust/pki"
)

// maxCompared bounds the pods in a response, in bytes.
const maxCompared = 3 << 20

type service struct {
	adminv1.SPIREServer
	*Controller
}

// Admin adds ComparePods to the other methods of the admin service.
func (c *Controller) Admin(others adminv1.SPIREServer) adminv1.SPIREServer { return service{others, c} }

// ComparePods lists the pods that get something else from Chancery than from SPIRE, with the differences.
func (s service) ComparePods(
	ctx context.Context, q *adminv1.ComparePodsRequest,
) (*adminv1.ComparePodsResponse, error) {
	if err := access.RecordedRead(ctx, s.env.ActorOf, s.env.RecordRead, "spire pods"); err != nil {
		return nil, err
	} else if len(s.clusters) == 0 {
		return nil, status.Error(codes.FailedPrecondition, "the server reads no ClusterSPIFFEIDs; set "+
			"spire.clusterSPIFFEIDs.enabled in the chart, or clusterSPIFFEIDs in an entry of the server's `clusters`")
	}
	out := &adminv1.ComparePodsResponse{SkippedClusters: s.skipped}
	size := 0
	for _, k := range s.clusters {
		if err := k.comparable(); err != nil {
			return nil, err
		}
		pods := slices.DeleteFunc(k.pods.All(), func(p *podwatch.Pod) bool {
			return p.Node == "" || p.Account == "" || (q.GetNamespace() != "" && p.Namespace != q.GetNamespace())
		})
		slices.SortFunc(pods, func(a, b *podwatch.Pod) int {
			return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
		})
		for _, p := range pods {
			changes, err := k.compare(p)
			if err = cmp.Or(err, ctx.Err()); err != nil {
				return nil, status.Error(codes.Unavailable, err.Error())
			}
			out.Compared++
			if len(changes) == 0 {
				continue
			}
			out.Changed++
			changed := &adminv1.ChangedPod{Cluster: k.name, Namespace: p.Namespace, Name: p.Name, Changes: changes}
			if size += proto.Size(changed); size <= maxCompared {
				out.Pods = append(out.Pods, changed)
			}
		}
	}
	return out, nil
}

// comparable returns a gRPC error unless the cluster's state is current, and has objects.
func (k *Cluster) comparable() error {
	if err := cmp.Or(k.Ready(), k.failure()); err != nil {
		return status.Error(codes.Unavailable, err.Error())
	} else if lag, listed := k.pods.Lag(time.Now()); !listed || lag > time.Minute {
		return status.Errorf(codes.Unavailable, "the pods of cluster %s may be out of date", k.name)
	} else if len(k.current().objects) == 0 {
		return status.Errorf(codes.FailedPrecondition, "cluster %s has no ClusterSPIFFEID of the class %q; check "+
			"clusterSPIFFEIDs.className in the server's config", k.name, k.config.ClassName)
	}
	return nil
}

// compare describes how a pod's Workload API differs from what SPIRE derives from the same objects.
func (k *Cluster) compare(p *podwatch.Pod) (changes []string, _ error) {
	results, err := k.render(p)
	if err != nil {
		return nil, err
	}
	add := func(format string, args ...any) { changes = append(changes, fmt.Sprintf(format, args...)) }
	var federated []trust.Domain
	served := 0
	hadAny := false     // SPIRE gives the pod some ID
	hadAccount := false // SPIRE gives it the ID of its service account
	for _, r := range results {
		if r.Failed != nil {
			continue
		}
		namespace, account, _ := r.ID.Workload()
		hadAny = true
		hadAccount = hadAccount || (namespace == p.Namespace && account == p.Account)
		federated = append(federated, r.FederatesWith...)
		if r.Refused != nil {
			add("loses %s of ClusterSPIFFEID %s: %v", cmp.Or(r.ID.String(), "the ID"), r.Name, r.Refused)
			continue
		}
		served++
		names, d, omitted := k.allowedNames(&r)
		if d != nil {
			return nil, d
		}
		k.compareTerms(&r, names, add)
		if omitted != nil {
			lost := slices.DeleteFunc(r.DNSNames, func(name string) bool { return slices.Contains(names, name) })
			add("loses DNS names of %s (%s): %v", r.ID, cmp.Or(strings.Join(lost, ", "), "its Services'"), omitted)
		}
	}
	own, err := trust.WorkloadID(k.env.Rows.Document().CurrentDomain(k.env.Domain), p.Namespace, p.Account)
	switch {
	case err != nil:
		return []string{"gets no identity: " + err.Error()}, nil
	case !hadAny:
		return []string{fmt.Sprintf("gains %s; SPIRE gives it no ID", own)}, nil
	case !hadAccount && served == 0:
		add("gains %s, as its default", own)
	case !hadAccount:
		add("gains %s, after its other IDs; the mesh and the SDS name `default` use this one", own)
	}
	if k.env.TokenTTL == 0 {
		add("gets no JWT-SVIDs; set jwt.enabled in the chart, or `jwt` in the server's config")
	}
	if served > 1 {
		add("may get another default ID: that of the oldest ClusterSPIFFEID comes first")
	}
	bundles := slices.Clone(k.env.Federated())
	for name := range k.env.Rows.Document().Federated { // an imported bundle needs no entry in the config
		if td, err := trust.ParseDomain(name); err == nil {
			bundles = append(bundles, td)
		}
	}
	if gained := lacking(bundles, federated); gained != nil {
		add("gains the bundles of %s", strings.Join(gained, ", "))
	}
	if lost := lacking(federated, bundles); lost != nil {
		add("loses the bundles of %s; add them to the server's `federation`", strings.Join(lost, ", "))
	}
	// Istio gives the first label to every pod that it injects, and the second to the gateways that it deploys.
	hasIstio := p.Sidecar || p.Labels["service.istio.io/canonical-name"] != "" ||
		p.Labels["gateway.istio.io/managed"] != ""
	if hasIstio && len(federated) > 0 {
		add("needs federateROOTCA in its agent's config to federate, because Istio's proxy asks only for ROOTCA")
	}
	return changes, nil
}

// compareTerms adds the differences in a served result's common name and lifetimes. names are its allowed DNS names.
func (k *Cluster) compareTerms(r *Result, names []string, add func(format string, args ...any)) {
	commonName := hostname.FirstThatFits(names)
	if len(r.DNSNames) > 0 && r.DNSNames[0] != commonName {
		add("loses the common name %s of %s", r.DNSNames[0], r.ID)
	}
	if issuer, err := k.env.Authority.Signing.Issuer(); err != nil {
		add("gets no SVID for %s now: %v", r.ID, err)
	} else if err := issuer.CheckNames(names, strings.TrimPrefix(commonName, "*.")); err != nil {
		add("cannot get the names of %s: %v", r.ID, err)
	} else if why := pki.Shortening(min(r.TTL, k.env.Profile.MaxTTL()), pki.Lifetime(issuer.Certificate())); why != "" {
		add("gets X.509-SVIDs of %s that %s", r.ID, why)
	}
	const shorter = "gets %s of %s for %s, not %s; raise %s"
	if limit := k.env.Profile.MaxTTL(); r.TTL > limit {
		add(shorter, "X.509-SVIDs", r.ID, text.FlagValue(limit), text.FlagValue(r.TTL), "profile.maxTTL")
	}
	if limit := k.env.TokenTTL; limit > 0 && r.JWTTTL > limit {
		add(shorter, "JWT-SVIDs", r.ID, text.FlagValue(limit), text.FlagValue(r.JWTTTL), "jwt.maxTTL")
	}
}

// lacking returns the sorted names of the trust domains in wanted that are not in among.
func lacking(wanted, among []trust.Domain) (names []string) {
	for _, d := range wanted {
		if !slices.Contains(among, d) {
			names = append(names, d.String())
		}
	}
	return collect.Distinct(names)
}
