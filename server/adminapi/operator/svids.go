package operator

import (
	"bytes"
	"context"
	"crypto/x509"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/admin/paging"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/issuelog/verify"
)

// maxListBytes keeps a list of SVIDs within the limit of admin clients.
const maxListBytes = 60 << 20

// ListSVIDs returns the SVIDs in use, followed by the unexpired ones in the issuance log. One SVID may be in both
// parts; only its row from the log has the subject and the holder.
func (s *Service) ListSVIDs(ctx context.Context, _ *adminv1.ListSVIDsRequest) (*adminv1.SVIDList, error) {
	const tooMany = "there are too many to list"
	list := new(adminv1.SVIDList)
	size := 0
	add := func(x *adminv1.IdentityInUse, subject string, holder uint64) {
		row := &adminv1.ListedSVID{
			SpiffeId: x.SpiffeId, Serial: x.Serial, NotAfter: x.NotAfter, Revoked: x.Revoked, Cluster: x.Cluster,
			Pod: x.Pod, Node: x.Node, Via: x.Via, Subject: subject, Holder: holder, Finished: x.Finished,
		}
		if size += proto.Size(row); size > maxListBytes {
			list.Incomplete = tooMany
		} else {
			list.Svids = append(list.Svids, row)
		}
	}
	return list, s.read(ctx, "svid list", func(*reader) error {
		inUse, err := s.config.Inspection.ListIdentities(ctx, nil)
		if err != nil {
			return err
		}
		for _, x := range inUse.GetIdentities() {
			add(x, "", 0)
		}
		if inUse.GetOmitted() > 0 {
			list.Incomplete = tooMany
		}
		err = s.EachUnexpired(ctx, func(c *x509.Certificate) {
			if x := s.config.Inspection.DescribeLogged(ctx, c); x != nil {
				add(x, c.Subject.String(), holderOf(c))
			}
		})
		if err != nil {
			list.Incomplete = "the subjects, and the SVIDs of absent agents, are missing: " + err.Error()
		}
		return nil
	})
}

// holderOf returns a fingerprint of an SVID's path and of its pod or machine, or else of its key.
func holderOf(c *x509.Certificate) uint64 {
	a, _ := ca.AttestationOf(c)
	if a == nil || a.Cluster == ca.MintedCluster {
		return paging.Fingerprint(c.RawSubjectPublicKeyInfo)
	}
	return paging.Fingerprint(fmt.Append(nil, c.URIs[0].Path, " ", a.Cluster, " ", a.Node, a.PodHash))
}

// EachUnexpired visits the unexpired certificates in the issuance log. The log has two entries for each: an intent,
// with the expiry as text, and the certificate itself. A first pass finds the serials of unexpired intents without
// decoding the other entries, and a second pass reads their certificates.
func (s *Service) EachUnexpired(ctx context.Context, visit func(*x509.Certificate)) error {
	r, err := s.openLog()
	if err != nil {
		return err
	}
	now := time.Now().UTC()
	from, _ := r.IndexOf(now.Add(-max(s.config.MaxTTL, ca.DefaultMaxTTL) - disorder)) // the search names any damage
	stamp := now.AppendFormat(nil, time.RFC3339)
	unexpired := func(entry []byte) bool {
		_, expiry, _ := bytes.Cut(entry, []byte(`"not_after":"`))
		return bytes.Compare(expiry, stamp) > 0 // times in RFC 3339 and UTC sort as text
	}
	var serials []string
	err = r.Search(ctx, verify.Query{From: from, Keep: unexpired}, func(f verify.Found) error {
		serials = append(serials, f.Entry.Serial)
		return nil
	})
	if err != nil {
		return err
	}
	return r.Search(ctx, verify.Query{From: from, Keep: anySerial(serials)}, func(f verify.Found) error {
		if c, err := x509.ParseCertificate(f.Entry.Certificate); err == nil { // an intent has none
			visit(c)
		}
		return nil
	})
}
