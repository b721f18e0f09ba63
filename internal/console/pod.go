package console

import (
	"context"
	"errors"
	"net/url"

	"github.com/chancery-project/chancery/internal/adminclient"
	"github.com/chancery-project/chancery/internal/diagnosis"
)

// pod is the page with the report of `chancery why`.
type pod struct {
	Name, Cluster string
	Clusters      []string // to choose from; nil if there is only one
	Report        diagnosis.Report
	Invalid       string // why there is no report
}

func loadPod(ctx context.Context, f *fleet, query url.Values) (any, error) {
	v := &pod{Name: query.Get("name"), Cluster: query.Get("cluster")}
	q, err := diagnosis.ParseSubject(v.Name, v.Cluster)
	if err != nil {
		v.Invalid = err.Error()
		return v, nil
	}
	if clusters := f.State().Clusters; len(clusters) > 1 && q.GetPod() != "" {
		for _, c := range clusters {
			v.Clusters = append(v.Clusters, c.Name)
		}
		if v.Cluster == "" {
			v.Invalid = "choose the pod's cluster"
			return v, nil
		}
	}
	conns := make([]*adminclient.Conn, len(f.Replicas))
	for i, r := range f.Replicas {
		conns[i] = r.conn
	}
	if v.Report, err = diagnosis.Run(ctx, f.Address, conns, errors.Join(f.failures...), q); err != nil {
		v.Invalid = err.Error() // often about the name, so the form stays
	}
	return v, nil
}
