package jwt

import (
	"cmp"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/rpc"
	"github.com/chancery-project/chancery/internal/text"
)

// listJSON is the output with -o json.
type listJSON struct {
	Enabled        bool      `json:"enabled"`
	Keys           []keyJSON `json:"keys"`
	Next           string    `json:"next,omitempty"`
	AgentsBehind   uint32    `json:"agentsBehind"`
	ReplicasBehind []string  `json:"replicasBehind,omitempty"`
	Error          string    `json:"error,omitempty"`
	Stalled        string    `json:"stalled,omitempty"`

	FleetKeys   []fleetKeyJSON `json:"fleetKeys,omitempty"`
	FleetBehind []string       `json:"fleetBehind,omitempty"`
}

type fleetKeyJSON struct {
	ID      string    `json:"id"`
	Cluster string    `json:"cluster,omitempty"`
	Added   time.Time `json:"added"`
}

type keyJSON struct {
	ID         string    `json:"id"`
	State      string    `json:"state"`
	Algorithm  string    `json:"algorithm"`
	Created    time.Time `json:"created"`
	Since      time.Time `json:"since"`
	Until      time.Time `json:"until,omitzero"`
	WaitingFor []string  `json:"waitingFor,omitempty"`

	WaitingForFleet []string `json:"waitingForFleet,omitempty"`
}

func toJSON(list *adminv1.JWTKeyList) listJSON {
	out := listJSON{
		Enabled: list.GetEnabled(), Keys: []keyJSON{}, Next: list.GetNext(), AgentsBehind: list.GetAgentsBehind(),
		ReplicasBehind: list.GetReplicasBehind(), Error: list.GetError(), Stalled: list.GetStalled(),
		FleetBehind: list.GetFleetBehind(),
	}
	for _, k := range list.GetFleetKeys() {
		out.FleetKeys = append(out.FleetKeys, fleetKeyJSON{k.GetId(), k.GetCluster(), k.GetAdded().AsTime()})
	}
	for _, k := range list.GetKeys() {
		out.Keys = append(out.Keys, keyJSON{
			ID: k.GetId(), State: k.GetState(), Algorithm: k.GetAlgorithm(), Created: k.GetCreated().AsTime(),
			Since: k.GetSince().AsTime(), WaitingFor: k.GetWaitingFor(), WaitingForFleet: k.GetWaitingForFleet(),
			Until: rpc.Time(k.GetUntil()),
		})
	}
	return out
}

func printList(out io.Writer, format string, list *adminv1.JWTKeyList) (err error) {
	if format == "json" {
		return process.WriteJSON(out, toJSON(list))
	}
	keys := cli.Table{{"KEY", "TYPE", "STATE", "SINCE", "NEXT"}}
	for _, k := range list.GetKeys() {
		keys.Add(k.GetId(), k.GetAlgorithm(), k.GetState(), text.Time(k.GetSince().AsTime()), outlook(k))
	}
	fleet := cli.Table{{"KEY OF THE FLEET", "CLUSTER", "ADDED"}}
	for _, k := range list.GetFleetKeys() {
		fleet.Add(k.GetId(), cmp.Or(k.GetCluster(), "(parent)"), text.Time(k.GetAdded().AsTime()))
	}
	if len(keys) > 1 {
		err = keys.Print(out)
	}
	if len(fleet) > 1 {
		fmt.Fprintln(out)
		err = cmp.Or(err, fleet.Print(out))
	}
	if !list.GetEnabled() {
		fmt.Fprintln(out, "JWT-SVIDs are not enabled on this server. To enable them, add `jwt: {}` to its config.")
	}
	if e := list.GetError(); e != "" {
		cli.Row(out, "This server cannot sign: ", e)
	}
	if e := list.GetStalled(); e != "" {
		cli.Row(out, "The rotation is stalled: ", e)
	}
	return err
}

// outlook says what happens to a key next.
func outlook(k *adminv1.JWTKeyInfo) string {
	if names := k.GetWaitingFor(); len(names) > 0 {
		return "waits for replica " + process.Printable(strings.Join(names, ", "))
	}
	if names := k.GetWaitingForFleet(); len(names) > 0 {
		return "waits for " + process.Printable(strings.Join(names, ", "))
	}
	if k.GetUntil() == nil {
		return "-"
	}
	verbs := map[string]string{"prepared": "signs from", "active": "rotation at", "retiring": "removal at"}
	return verbs[k.GetState()] + " " + text.Time(k.GetUntil().AsTime())
}
