package main

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
)

// This file holds the objects that a server writes to the API server.

func merged(o, patch map[string]any) map[string]any {
	out := map[string]any{}
	maps.Copy(out, o)
	for k, v := range patch {
		if m, ok := v.(map[string]any); ok {
			old, _ := out[k].(map[string]any)
			out[k] = merged(old, m)
		} else if out[k] = v; v == nil {
			delete(out, k)
		}
	}
	return out
}

func serveStored(w http.ResponseWriter, r *http.Request, resource, namespace, name string, k kind) {
	var patch map[string]any
	body, _ := io.ReadAll(r.Body)
	_ = json.Unmarshal(body, &patch) // a GET has no body
	apiMu.Lock()
	defer apiMu.Unlock()
	key := resource + "/" + namespace + "/" + name
	o := stored[key]
	if o == nil && (r.Method == "GET" || resource != "configmaps") {
		refuse(w, 404, "NotFound")
		return
	}
	if r.Method == "PATCH" {
		m, _ := patch["metadata"].(map[string]any)
		if v := m["resourceVersion"]; v != nil && v != o["metadata"].(map[string]any)["resourceVersion"] {
			refuse(w, 409, "Conflict")
			return
		}
		meta := map[string]any{"resourceVersion": fmt.Sprint(100_000_001 + version.Load())}
		if manager := r.URL.Query().Get("fieldManager"); manager != "" {
			meta["managedFields"] = []any{map[string]any{
				"manager": manager, "operation": "Apply", "fieldsType": "FieldsV1", "fieldsV1": fieldsOf(patch),
			}}
		}
		o = merged(merged(o, patch), map[string]any{"metadata": meta})
		stored[key] = o
		event := o
		if resource == "secrets" { // watched as metadata
			event = map[string]any{
				"apiVersion": "meta.k8s.io/v1", "kind": "PartialObjectMetadata", "metadata": o["metadata"],
			}
		}
		emitLocked(resource+"/"+name, "MODIFIED", func(bool) []byte { return must(json.Marshal(event)) })
	}
	json.NewEncoder(w).Encode(o)
}

func prepareStore() {
	for _, o := range [][3]string{
		{"secrets", "chancery-state", "chancery/state-v1"}, {"secrets", "chancery-state-notes", "chancery/notes-v1"},
		{"leases", "chancery-state"},
	} {
		k := kinds()[o[0]]
		text := head(k.api, k.name, "state", o[1], "") + fmt.Sprintf(`,"type":%q}`, o[2])
		stored[o[0]+"/state/"+o[1]] = *parse[map[string]any](text)
	}
}
