package publish

import "testing"

func TestMissingConfigMapsAreWrittenFirst(t *testing.T) {
	m := &configMaps{objects: map[objectKey]*object{
		{namespace: "outdated"}: {data: map[string]string{}}, {namespace: "failing"}: {tries: 1}, {namespace: "new"}: {},
	}}
	for _, ns := range []string{"outdated", "failing", "new"} {
		m.push(objectKey{namespace: ns}, m.objects[objectKey{namespace: ns}])
	}
	for _, want := range []string{"new", "outdated", "failing", ""} {
		if at, _ := m.pop(); at.namespace != want {
			t.Errorf("got %q, want %q", at.namespace, want)
		}
	}
}
