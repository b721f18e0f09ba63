package policy

import (
	"context"
	"slices"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/policy/parse"
)

// This file evaluates the policies of one of a server's clusters as the server does.

// fetchExport returns the server's export of a cluster or, with "", of all. It keeps what the cluster inherits from.
func (w *World) fetchExport(
	ctx context.Context, c chanceryv1.AdminClient, cluster string,
) (*chanceryv1.ExportPoliciesResponse, error) {
	if cluster == "" {
		return c.ExportPolicies(ctx, &chanceryv1.ExportPoliciesRequest{})
	}
	var header metadata.MD
	own, err := c.ExportPolicies(metadata.AppendToOutgoingContext(ctx, parse.ClusterHeader, cluster),
		&chanceryv1.ExportPoliciesRequest{}, grpc.Header(&header))
	if err != nil || len(header.Get(parse.InheritsHeader)) == 0 {
		return own, err
	}
	all, err := c.ExportPolicies(ctx, &chanceryv1.ExportPoliciesRequest{})
	w.allExported = all.GetObjects()
	return own, err
}

// inheritFrom parses the objects of all clusters. Those that the world has so far override them.
func (w *World) inheritFrom(p parse.Parser) {
	if len(w.allExported) == 0 {
		return
	}
	w.all = slices.Clone(w.Objects)
	for _, data := range w.allExported {
		w.mentions(data)
		w.all = append(w.all, p.ParseJSON(data, sourceServer))
	}
}
