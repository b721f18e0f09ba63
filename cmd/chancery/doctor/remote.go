package doctor

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/checkup"
	"github.com/chancery-project/chancery/cmd/chancery/status"
	"github.com/chancery-project/chancery/internal/adminstatus"
	"github.com/chancery-project/chancery/internal/api/operatorv1"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/server"
)

// Inside is the server.Doctor. Because the state is known, its checks open neither the store nor a key store.
func Inside(ctx context.Context, in server.Examination) ([]byte, error) {
	state, err := adminstatus.StateOf(in.Status)
	if err != nil {
		return nil, err
	}
	state.JWT = adminstatus.JWTOf(in.JWT)
	return json.Marshal((&exam{settings: in.Settings, config: in.Config, now: time.Now(), state: state}).run(ctx))
}

// askDiagnosis has a running server check itself, and says on notes what was and was not checked.
func askDiagnosis(ctx context.Context, address string, notes io.Writer) (*status.Report, error) {
	if _, err := status.Ask(ctx, address); err != nil {
		f, ok := status.FindingOf(err, address)
		if !ok {
			return nil, fmt.Errorf("doctor: %w", err)
		}
		fmt.Fprintln(notes, "Only a running server can check itself; run `chancery doctor -c FILE` on its host.")
		r := status.NewReport([]checkup.Finding{f})
		r.Checked = []string{"server"}
		return r, nil
	}
	var d *operatorv1.Diagnosis
	ask := func(ctx context.Context, c operatorv1.OperatorClient) (err error) {
		d, err = c.Diagnose(ctx, new(operatorv1.DiagnoseRequest))
		return err
	}
	if err := (server.Target{Address: address}).Operator(ctx, ask); err != nil {
		return nil, fmt.Errorf("doctor: %w", err)
	}
	r := new(status.Report)
	if err := json.Unmarshal(d.GetReport(), r); err != nil {
		return nil, fmt.Errorf("doctor: server response: %w", err)
	}
	note := fmt.Sprintf("The checks ran on the server (replica %s), for its own config %s.", d.GetReplica(),
		d.GetConfigFile())
	if others := otherReplicas(r.CA); len(others) > 0 {
		note += " The hosts of these replicas were not checked: " + strings.Join(others, ", ") + "."
	}
	fmt.Fprintln(notes, process.Printable(note))
	return r, nil
}

func otherReplicas(s *checkup.State) (names []string) {
	if s == nil || s.Store == nil {
		return nil
	}
	for _, r := range s.Store.Replicas {
		if !r.Own && r.DeclaredDead == nil {
			names = append(names, r.Name)
		}
	}
	return names
}
