package bootstrap

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/chancery-project/chancery/agent"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/store/kubestore"
	"github.com/chancery-project/chancery/kube/dependents"
	"github.com/chancery-project/chancery/server"
)

// ErrCannotStart is wrapped by the errors that no retry mends.
var ErrCannotStart = errors.New("the release is refused, because its pods could not start")

// Extensions are those of the servers and of the agents. They decide which keys the configs may have.
type Extensions struct {
	Server []server.Extension
	Agent  []agent.Extension
}

// CheckConfigs fails if the servers or agents of a plan cannot start. It needs neither a server nor the installed
// configs, so a valid config can replace a broken one. The plan and the CA's document may be nil.
func CheckConfigs(ctx context.Context, plan *dependents.Plan, doc *document.Document, x Extensions) error {
	if plan == nil {
		return nil
	}
	var serverErr, agentErr error
	if config := plan.Target.Server; config != nil {
		data, _ := json.Marshal(config) // it came from JSON
		serverErr = server.CheckText(ctx, data, "/etc/chancery/config/server.yaml", doc, x.Server)
	}
	if a := plan.Target.Agent; a != nil {
		data, _ := json.Marshal(a.Config)
		agentErr = agent.Check(data, "/etc/chancery/config/agent.yaml", true, x.Agent).Err
	}
	if err := errors.Join(serverErr, agentErr); err != nil {
		return fmt.Errorf("%w: %w", ErrCannotStart, err)
	}
	return nil
}

// checkFormat fails if the state is too new for this release. Any other fault of the state must not prevent a rollback.
func checkFormat(ctx context.Context, c kubestore.Config, out io.Writer) error {
	var data []byte
	st, err := kubestore.Open(ctx, c, nil)
	if err == nil {
		defer st.Close()
		data, _, err = st.Load(ctx)
	}
	var stored struct{ Document struct{ Format int } } // not authenticated, because the Job lacks the sealing key
	if err == nil {
		err = json.Unmarshal(data, &stored)
	}
	if err != nil {
		fmt.Fprintf(out, "The state's format was not checked: %v\n", err)
	} else if format := stored.Document.Format; format > document.NewestFormat {
		return fmt.Errorf("%w: the state has format %d, and that release reads up to %d; the way back is a "+
			"backup from before `chancery state upgrade` (docs/install/upgrades.md#roll-back)",
			ErrCannotStart, format, document.NewestFormat)
	}
	return nil
}

// checkFormatForValues fails if a plan has the issuer for cert-manager or restarts, and leaves the state at a format
// with which they do nothing. The admin must raise the format by name, because that ends the rollback. The plan may be
// nil.
func checkFormatForValues(plan *dependents.Plan, doc *document.Document) error {
	if plan == nil {
		return nil
	}
	var values []string
	if plan.Target.HasIssuer() {
		values = append(values, "certManager.enabled")
	}
	if plan.Target.Server["restarts"] != nil {
		values = append(values, "restarts.enabled")
	}
	state, _ := plan.Target.Server["state"].(map[string]any)
	asked, _ := state["format"].(float64)
	if len(values) == 0 || max(doc.Format, int(asked)) >= document.FormatSecrets {
		return nil
	}
	return fmt.Errorf("%s needs the state's format %d, and this CA has format %d. Add "+
		"`--set stateFormat=%[2]d`, which ends the rollback to 0.9.0: from then on, only a backup leads back "+
		"(docs/install/upgrades.md#the-states-format). To keep the rollback, leave %[4]s off for now",
		values[0], document.FormatSecrets, doc.Format, strings.Join(values, " and "))
}
