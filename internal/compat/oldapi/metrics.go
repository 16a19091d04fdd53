package oldapi

import (
	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
)

// oldMetrics has the old name of each renamed metric. A user of 0.0.1 is one session today.
var oldMetrics = map[string]string{
	"keyquorum_sessions":               "keyquorum_users",
	"keyquorum_sessions_expired_total": "keyquorum_users_forgotten_total",
	"keyquorum_old_keys_deleted_total": "keyquorum_retiring_keys_deleted_total",
}

// Metrics also reports the renamed metrics under their old names.
func Metrics(current prometheus.Gatherer) prometheus.Gatherer {
	return prometheus.GathererFunc(func() ([]*dto.MetricFamily, error) {
		families, err := current.Gather()
		for _, f := range families {
			if name, ok := oldMetrics[f.GetName()]; ok {
				help := "Deprecated: use " + f.GetName() + "."
				families = append(families, &dto.MetricFamily{
					Name: &name, Help: &help, Type: f.Type, Metric: f.GetMetric(),
				})
			}
		}
		return families, err
	})
}
