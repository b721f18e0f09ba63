package inject

import (
	"maps"
	"testing"
)

func TestVeleroSkipsTheDriversVolumes(t *testing.T) {
	const (
		injected = "chancery-proxy-socket,chancery-proxy-bootstrap"
		own      = "{name: tls, csi: {driver: csi.chancery.dev}}, {name: data, csi: {driver: other}}, {name: cache}"
	)
	for _, c := range []struct {
		annotations, volumes string
		want                 map[string]string
	}{
		{"null", "", map[string]string{veleroExcludes: injected}},
		{"{a: b}", own, map[string]string{"a": "b", veleroExcludes: injected + ",tls"}},
		{"{" + veleroExcludes + `: "cache,tls"}`, own, map[string]string{veleroExcludes: "cache,tls," + injected}},
		{ // Velero does not match a name after a space
			"{" + veleroExcludes + `: "cache, tls"}`, own,
			map[string]string{veleroExcludes: "cache, tls," + injected + ",tls"},
		},
		{
			"{" + veleroIncludes + `: "tls,data,` + bootstrapVolume + `"}`, own,
			map[string]string{veleroIncludes: "data", veleroExcludes: injected + ",tls"},
		},
	} {
		data := "{metadata: {annotations: " + c.annotations + "}, spec: {containers: [{name: a}], volumes: [" +
			c.volumes + "]}}"
		for range 2 { // the second pod is a copy, as in a restore
			data, _ = admit(data)
			if pod, _ := decode(data); !maps.Equal(pod.Annotations, c.want) {
				t.Errorf("%s: got %v, want %v", c.annotations, pod.Annotations, c.want)
			}
		}
	}
}
