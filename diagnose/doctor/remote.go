package doctor

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"sync"
	"time"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/server"
)

// Inside runs the checks inside a running server; it is the server's server.Doctor. The server supplies its state, so
// the checks open neither the store nor a key store.
func Inside(ctx context.Context, in server.Examination) *status.Report {
	e := &exam{settings: in.Settings, config: in.Config, routine: in.Routine, now: time.Now(), state: in.State}
	r := e.run(ctx)
	r.Production = productionOf(in)
	return r
}

// diagnoseTimeout bounds the checks of one server.
const diagnoseTimeout = time.Minute

// diagnoses collects the reports of servers that check themselves.
type diagnoses struct {
	address string

	mu sync.Mutex // guards the rest
	// places has a sentence for each replica, on where its checks ran. checked has the names of the checks.
	places, checked []string
	production      []*status.Production
}

// ask has one replica check itself, and returns its findings. It keeps the rest of the report in d. It is a
// status.Examiner.
func (d *diagnoses) ask(ctx context.Context, conn *client.Conn, _ *health.State) ([]health.Finding, error) {
	ctx, cancel := context.WithTimeout(ctx, diagnoseTimeout)
	defer cancel()
	answer, err := adminv1.NewOperatorClient(conn).Diagnose(ctx, new(adminv1.DiagnoseRequest))
	if err != nil {
		return nil, client.Explain(d.address, err)
	}
	var own status.Report
	if err := json.Unmarshal(answer.GetReport(), &own); err != nil {
		return nil, fmt.Errorf("server response: %w", err)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.checked = own.Checked
	d.places = append(d.places, fmt.Sprintf("The checks ran on the server (replica %s), for its own config %s.",
		answer.GetReplica(), answer.GetConfigFile()))
	if own.Production != nil {
		d.production = append(d.production, own.Production)
	}
	return own.Findings, nil
}

// ExamineRemote has every replica of an address check itself, and writes to notes where the checks ran.
func ExamineRemote(ctx context.Context, address string, notes io.Writer) (*status.Report, error) {
	d := &diagnoses{address: address}
	r, err := status.Survey(ctx, address, d.ask)
	if f, ok := status.FindingOf(err, address); ok {
		fmt.Fprintln(notes, "Only a running server can check itself; run `chancery doctor -c FILE` on its host.")
		r = status.NewReport([]health.Finding{f})
		r.Checked = []string{"server"}
		return r, nil
	} else if err != nil {
		return nil, fmt.Errorf("doctor: %w", err)
	}
	r.Checked = append(d.checked, checkedInstallation)
	r.Advice = append(advice(r.CA, r.Findings), r.Advice...)
	d.addProductionAdvice(ctx, r)
	for _, place := range collect.Distinct(d.places) {
		fmt.Fprintln(notes, process.Printable(place))
	}
	var others []string
	for _, replica := range r.Installation.Replicas {
		if !replica.Answered {
			others = append(others, replica.Name)
		}
	}
	if len(others) > 0 {
		fmt.Fprintf(notes, "The hosts of these replicas were not checked: %s.\n",
			process.Printable(strings.Join(others, ", ")))
	}
	return r, nil
}
