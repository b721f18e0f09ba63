package jwt

import (
	"cmp"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/chancery-project/chancery/internal/api/jwtv1"
	"github.com/chancery-project/chancery/internal/lib/prototime"
	"github.com/chancery-project/chancery/internal/lib/text"
	"github.com/chancery-project/chancery/internal/process"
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

func toJSON(list *jwtv1.JWTKeyList) listJSON {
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
			Until: prototime.Time(k.GetUntil()),
		})
	}
	return out
}

func printList(out io.Writer, format string, list *jwtv1.JWTKeyList) error {
	if format == "json" {
		return process.WriteJSON(out, toJSON(list))
	}
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	if len(list.GetKeys()) > 0 {
		fmt.Fprintln(w, "KEY\tTYPE\tSTATE\tSINCE\tNEXT")
	}
	for _, k := range list.GetKeys() {
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\n",
			k.GetId(), k.GetAlgorithm(), k.GetState(), text.Time(k.GetSince().AsTime()), outlook(k))
	}
	if len(list.GetFleetKeys()) > 0 {
		fmt.Fprintln(w, "\nKEY OF THE FLEET\tCLUSTER\tADDED")
	}
	for _, k := range list.GetFleetKeys() {
		fmt.Fprintf(w, "%s\t%s\t%s\n", process.Printable(k.GetId()),
			process.Printable(cmp.Or(k.GetCluster(), "(parent)")), text.Time(k.GetAdded().AsTime()))
	}
	if !list.GetEnabled() {
		fmt.Fprintln(w, "JWT-SVIDs are not enabled on this server. To enable them, add `jwt: {}` to its config.")
	}
	if e := list.GetError(); e != "" {
		fmt.Fprintln(w, "This server cannot sign:", process.Printable(e))
	}
	if e := list.GetStalled(); e != "" {
		fmt.Fprintln(w, "The rotation is stalled:", process.Printable(e))
	}
	return w.Flush()
}

// outlook says what happens to a key next.
func outlook(k *jwtv1.JWTKeyInfo) string {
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
