package pages

import (
	"cmp"
	"errors"
	"maps"
	"os"
	"runtime"
	"runtime/debug"
	runtimemetrics "runtime/metrics"
	"slices"
	"strconv"
	"strings"
	"time"

	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/procfs"

	"github.com/p2pcache/p2pcache/internal/metrics"
)

// The metrics of this file have the names that Prometheus' client gives them, which dashboards use.

// gatherProcess returns the metrics of the build, of Go's runtime and of the process.
func gatherProcess() ([]*dto.MetricFamily, error) {
	e := exposition{}
	build, labels := BuildInfo()
	e.gauge(build, 1, labels...)
	e.addRuntime()
	err := e.addProcess()
	byName := func(a, b *dto.MetricFamily) int { return cmp.Compare(a.GetName(), b.GetName()) }
	return slices.SortedFunc(maps.Values(e), byName), err
}

// exposition collects metrics that have one series, by their names.
type exposition map[string]*dto.MetricFamily

// add adds a metric, and returns its series for the caller to set the value.
func (e exposition) add(d *metrics.Desc, kind dto.MetricType, labels ...string) *dto.Metric {
	series := &dto.Metric{}
	for i, name := range d.Labels {
		series.Label = append(series.Label, &dto.LabelPair{Name: &name, Value: &labels[i]})
	}
	slices.SortFunc(series.Label, func(a, b *dto.LabelPair) int { return cmp.Compare(*a.Name, *b.Name) })
	e[d.Name] = &dto.MetricFamily{Name: &d.Name, Help: &d.Help, Type: &kind, Metric: []*dto.Metric{series}}
	return series
}

func (e exposition) gauge(d *metrics.Desc, value float64, labels ...string) {
	e.add(d, dto.MetricType_GAUGE, labels...).Gauge = &dto.Gauge{Value: &value}
}

// plain adds a metric without labels. By Prometheus' convention, the name tells a counter.
func (e exposition) plain(name, help string, value float64) {
	d := &metrics.Desc{Name: name, Help: help}
	if strings.HasSuffix(name, "_total") {
		e.add(d, dto.MetricType_COUNTER).Counter = &dto.Counter{Value: &value}
	} else {
		e.gauge(d, value)
	}
}

// addRuntime adds the metrics of Go's runtime.
func (e exposition) addRuntime() {
	e.gauge(&metrics.Desc{Name: "go_info", Help: "Always 1; its label is the version of Go.", Labels: []string{"version"}}, 1, runtime.Version())
	e.plain("go_goroutines", "Goroutines that exist.", float64(runtime.NumGoroutine()))
	threads, _ := runtime.ThreadCreateProfile(nil)
	e.plain("go_threads", "Threads that were created.", float64(threads))
	for name, source := range map[string]string{
		"go_gc_gogc_percent": "/gc/gogc:percent", "go_gc_gomemlimit_bytes": "/gc/gomemlimit:bytes", "go_sched_gomaxprocs_threads": "/sched/gomaxprocs:threads",
	} {
		sample := []runtimemetrics.Sample{{Name: source}}
		runtimemetrics.Read(sample)
		e.plain(name, "The runtime's metric "+source+".", float64(sample[0].Value.Uint64()))
	}
	e.addPauses()
	e.addMemory()
}

func (e exposition) addPauses() {
	gc := debug.GCStats{PauseQuantiles: make([]time.Duration, 5)} // the quartiles
	debug.ReadGCStats(&gc)
	summary := &dto.Summary{SampleCount: new(uint64(gc.NumGC)), SampleSum: new(gc.PauseTotal.Seconds())}
	for i, pause := range gc.PauseQuantiles {
		summary.Quantile = append(summary.Quantile, &dto.Quantile{Quantile: new(float64(i) / 4), Value: new(pause.Seconds())})
	}
	d := &metrics.Desc{Name: "go_gc_duration_seconds", Help: "Time that garbage collections paused the program."}
	e.add(d, dto.MetricType_SUMMARY).Summary = summary
}

func (e exposition) addMemory() {
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	for name, value := range map[string]uint64{
		"alloc_bytes": m.Alloc, "alloc_bytes_total": m.TotalAlloc, "sys_bytes": m.Sys, "next_gc_bytes": m.NextGC,
		"mallocs_total": m.Mallocs, "frees_total": m.Frees, "lookups_total": m.Lookups,
		"heap_alloc_bytes": m.HeapAlloc, "heap_sys_bytes": m.HeapSys, "heap_idle_bytes": m.HeapIdle,
		"heap_inuse_bytes": m.HeapInuse, "heap_released_bytes": m.HeapReleased, "heap_objects": m.HeapObjects,
		"stack_inuse_bytes": m.StackInuse, "stack_sys_bytes": m.StackSys, "mspan_inuse_bytes": m.MSpanInuse, "mspan_sys_bytes": m.MSpanSys,
		"mcache_inuse_bytes": m.MCacheInuse, "mcache_sys_bytes": m.MCacheSys,
		"buck_hash_sys_bytes": m.BuckHashSys, "gc_sys_bytes": m.GCSys, "other_sys_bytes": m.OtherSys,
	} {
		e.plain("go_memstats_"+name, "A field of Go's runtime.MemStats.", float64(value))
	}
	e.plain("go_memstats_gc_cpu_fraction", "Fraction of the CPU time spent in garbage collection.", m.GCCPUFraction)
	e.plain("go_memstats_last_gc_time_seconds", "Unix time of the last garbage collection.", float64(m.LastGC)/1e9)
}

// addProcess adds what /proc tells of the process. It adds nothing on a system without /proc.
func (e exposition) addProcess() error {
	p, err := procfs.Self()
	if err != nil {
		return nil //nolint:nilerr // there is no /proc
	}
	stat, err := p.Stat()
	if err != nil {
		return err
	}
	started, errStarted := stat.StartTime()
	files, errFiles := p.FileDescriptorsLen()
	limits, errLimits := p.Limits()
	if err := errors.Join(errStarted, errFiles, errLimits); err != nil {
		return err
	}
	e.plain("process_cpu_seconds_total", "CPU time that the process has used.", stat.CPUTime())
	e.plain("process_resident_memory_bytes", "Memory of the process that is in RAM.", float64(stat.ResidentMemory()))
	e.plain("process_virtual_memory_bytes", "Address space of the process.", float64(stat.VirtualMemory()))
	e.plain("process_virtual_memory_max_bytes", "Limit of the address space.", float64(limits.AddressSpace))
	e.plain("process_start_time_seconds", "Unix time at which the process started.", started)
	e.plain("process_open_fds", "File descriptors that are open.", float64(files))
	e.plain("process_max_fds", "Limit of the file descriptors.", float64(limits.OpenFiles))
	e.addNetwork()
	return nil
}

// addNetwork adds the traffic of the process's network namespace, if the kernel tells it. The file
// has a line of names for each protocol, followed by a line of values.
func (e exposition) addNetwork() {
	text, _ := os.ReadFile("/proc/self/net/netstat") // some sandboxes do not have it
	_, rest, _ := strings.Cut(string(text), "\nIpExt:")
	names, rest, _ := strings.Cut(rest, "\nIpExt:")
	values := strings.Fields(rest)
	for field, direction := range map[string]string{"InOctets": "receive", "OutOctets": "transmit"} {
		i := slices.Index(strings.Fields(names), field)
		if i < 0 || i >= len(values) {
			continue
		}
		if bytes, err := strconv.ParseFloat(values[i], 64); err == nil {
			e.plain("process_network_"+direction+"_bytes_total", "Traffic of the process's network namespace.", bytes)
		}
	}
}
