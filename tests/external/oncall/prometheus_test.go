package oncall

import (
	"context"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	client "github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/stretchr/testify/require"
	exporter "go.opentelemetry.io/otel/exporters/prometheus"
	sdkmetric "go.opentelemetry.io/otel/sdk/metric"

	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	eventstoreotel "github.com/goeventstore/eventstore/plugin/otel"
)

const scrapeInterval = 15 * time.Second

// prometheus scrapes the replicas in virtual time. Afterwards, promtool evaluates the rules on what it has scraped.
type prometheus struct {
	stop func()

	mu      sync.Mutex
	targets map[string]http.Handler // by instance
	scrapes []map[string]string     // the value of each series
}

func startPrometheus(t *testing.T) *prometheus {
	t.Helper()
	p := &prometheus{targets: make(map[string]http.Handler)}
	ctx, cancel := context.WithCancel(t.Context())
	var scraper sync.WaitGroup
	scraper.Go(func() {
		for pause.For(ctx, scrapeInterval) == nil {
			p.scrape(ctx)
		}
	})
	p.stop = func() {
		cancel()
		scraper.Wait()
	}
	t.Cleanup(p.stop)
	return p
}

func (p *prometheus) addTarget(t *testing.T, instance string) (_ *eventstoreotel.Telemetry, remove func()) {
	t.Helper()
	registry := client.NewRegistry()
	labeled := client.WrapRegistererWith(client.Labels{"job": "shop", "instance": instance}, registry)
	reader, err := exporter.New(exporter.WithRegisterer(labeled), exporter.WithoutScopeInfo())
	require.NoError(t, err)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.targets[instance] = promhttp.HandlerFor(registry, promhttp.HandlerOpts{})
	return eventstoreotel.New(eventstoreotel.WithMeterProvider(sdkmetric.NewMeterProvider(sdkmetric.WithReader(reader)))), func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		delete(p.targets, instance)
	}
}

func (p *prometheus) scrape(ctx context.Context) {
	p.mu.Lock()
	targets := maps.Clone(p.targets)
	p.mu.Unlock()
	values := make(map[string]string)
	for _, target := range targets {
		reply := httptest.NewRecorder()
		target.ServeHTTP(reply, httptest.NewRequestWithContext(ctx, http.MethodGet, "/metrics", nil))
		for line := range strings.Lines(reply.Body.String()) {
			if at := strings.LastIndex(line, "} "); at >= 0 && line[0] != '#' {
				values[line[:at+1]] = strings.TrimSpace(line[at+1:])
			}
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.scrapes = append(p.scrapes, values)
}

// rules returns the alert rules that the manual tells a user to load, without the comment at their top.
func rules(t *testing.T) string {
	t.Helper()
	file, err := os.ReadFile("../../../plugin/otel/alerts.yml")
	require.NoError(t, err)
	return regexp.MustCompile(`(?m)^#.*\n`).ReplaceAllString(string(file), "")
}

// requireNamesOfRules requires that the replicas have exported each metric, label and value that a rule names.
func (p *prometheus) requireNamesOfRules(t *testing.T) {
	t.Helper()
	p.mu.Lock()
	defer p.mu.Unlock()
	word := regexp.MustCompile(`\w+`)
	series := make(map[string]string)
	for _, scrape := range p.scrapes {
		maps.Copy(series, scrape)
	}
	exported := word.FindAllString(strings.Join(slices.Collect(maps.Keys(series)), " "), -1)
	var named []string
	for _, name := range word.FindAllString(rules(t), -1) {
		if strings.Contains(name, "_") && !strings.HasSuffix(name, "_over_time") {
			named = append(named, name)
		}
	}
	require.NotEmpty(t, named)
	require.Subset(t, exported, named)
}

// requireAlerts requires that exactly these alerts have fired at some time.
func (p *prometheus) requireAlerts(t *testing.T, want ...string) {
	t.Helper()
	t.Run("alerts", func(t *testing.T) {
		testenv.FullLaneOnly(t) // it needs promtool
		end := time.Duration(len(p.scrapes)-1) * scrapeInterval
		requireFiring(t, p.series(rules(t)), 0, end, want)
	})
}

// series returns the history of each series whose metric the rules name, as promtool reads it.
func (p *prometheus) series(rules string) (all []map[string]string) {
	names := make(map[string]bool)
	for _, scrape := range p.scrapes {
		for name := range scrape {
			metric, _, _ := strings.Cut(name, "{")
			if strings.Contains(rules, metric) {
				names[name] = true
			}
		}
	}
	for name := range names {
		var values []string
		missing := "_"
		for _, scrape := range p.scrapes {
			value, exists := scrape[name]
			if exists {
				values, missing = append(values, value), "stale"
			} else {
				values, missing = append(values, missing), "_"
			}
		}
		all = append(all, map[string]string{"series": name, "values": strings.Join(values, " ")})
	}
	return all
}
