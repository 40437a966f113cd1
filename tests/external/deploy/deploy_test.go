//go:build linux

package deploy

import (
	"bufio"
	"bytes"
	"debug/elf"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

// repository is the root directory of the repository.
const repository = "../../.."

func read(t *testing.T, name string) string {
	t.Helper()
	b, err := os.ReadFile(filepath.Join(repository, name))
	require.NoError(t, err)
	return string(b)
}

// manifests are the objects of kubernetes.yaml.
type manifests struct {
	deployment *appsv1.Deployment
	service    *corev1.Service
	budget     *policyv1.PodDisruptionBudget
}

// readManifests fails the test if the file has a field or a kind that Kubernetes does not know.
func readManifests(t *testing.T) (m manifests) {
	t.Helper()
	scheme := runtime.NewScheme()
	for _, add := range []func(*runtime.Scheme) error{appsv1.AddToScheme, corev1.AddToScheme, policyv1.AddToScheme} {
		require.NoError(t, add(scheme))
	}
	decoder := serializer.NewCodecFactory(scheme, serializer.EnableStrict).UniversalDeserializer()
	for text := range strings.SplitSeq(read(t, "chief/deploy/kubernetes.yaml"), "\n---\n") {
		object, _, err := decoder.Decode([]byte(text), nil, nil)
		require.NoError(t, err, text)
		switch object := object.(type) {
		case *appsv1.Deployment:
			m.deployment = object
		case *corev1.Service:
			m.service = object
		case *policyv1.PodDisruptionBudget:
			m.budget = object
		}
	}
	require.Len(t, m.deployment.Spec.Template.Spec.Containers, 1)
	return m
}

// The objects refer to each other by names and labels, and to the secret that the page creates.
func TestTheObjectsBelongTogether(t *testing.T) {
	m := readManifests(t)
	labels := m.deployment.Spec.Template.Labels
	require.NotEmpty(t, labels)
	require.Equal(t, labels, m.deployment.Spec.Selector.MatchLabels)
	require.Equal(t, labels, m.service.Spec.Selector)
	require.Equal(t, labels, m.budget.Spec.Selector.MatchLabels)
	require.Less(t, m.budget.Spec.MaxUnavailable.IntVal, *m.deployment.Spec.Replicas)

	container := m.deployment.Spec.Template.Spec.Containers[0]
	require.Equal(t, port(t, container, "grpc"), m.service.Spec.Ports[0].Port)
	require.Equal(t, "grpc", m.service.Spec.Ports[0].TargetPort.StrVal)
	command := regexp.MustCompile(`kubectl create secret generic (\S+) --from-literal=(\S+)='(\S+)'`)
	secret := command.FindStringSubmatch(read(t, "chief/docs/deploy.md"))
	require.NotNil(t, secret)
	for _, v := range container.Env {
		if v.ValueFrom != nil {
			require.Equal(t, secret[1], v.ValueFrom.SecretKeyRef.Name)
			require.Equal(t, secret[2], v.ValueFrom.SecretKeyRef.Key)
		}
	}
	_, err := eventstore.ParseTarget(secret[3])
	require.NoError(t, err)
}

// The pods have no permissions in the cluster, and meet the standard "restricted" of Kubernetes.
func TestThePodsHaveNoRights(t *testing.T) {
	pod := readManifests(t).deployment.Spec.Template.Spec
	require.False(t, *pod.AutomountServiceAccountToken)
	require.Empty(t, pod.ServiceAccountName)
	require.Empty(t, pod.Volumes)
	require.False(t, pod.HostNetwork || pod.HostPID || pod.HostIPC)
	require.Equal(t, corev1.SeccompProfileTypeRuntimeDefault, pod.SecurityContext.SeccompProfile.Type)
	require.True(t, *pod.SecurityContext.RunAsNonRoot)
	require.Equal(t, &corev1.SecurityContext{
		AllowPrivilegeEscalation: new(bool), ReadOnlyRootFilesystem: pod.SecurityContext.RunAsNonRoot,
		Capabilities: &corev1.Capabilities{Drop: []corev1.Capability{"ALL"}},
	}, pod.Containers[0].SecurityContext)
}

// Kubernetes kills a pod that does not stop in time.
func TestThePodsHaveTimeToStop(t *testing.T) {
	pod := readManifests(t).deployment.Spec.Template.Spec
	for _, v := range pod.Containers[0].Env {
		if v.Name == "COS_COMMAND_HANDLER_TIMEOUT" {
			timeout, err := strconv.ParseInt(v.Value, 10, 64)
			require.NoError(t, err)
			const rest = 10 // the program closes its connections and sends the last traces
			require.GreaterOrEqual(t, *pod.TerminationGracePeriodSeconds, pod.Containers[0].Lifecycle.PreStop.Sleep.Seconds+timeout+rest)
			return
		}
	}
	require.Fail(t, "the variable COS_COMMAND_HANDLER_TIMEOUT is not set")
}

// Without GOMEMLIMIT, Go lets the memory grow to twice of what is in use.
func TestGoKnowsTheMemoryLimit(t *testing.T) {
	container := readManifests(t).deployment.Spec.Template.Spec.Containers[0]
	var mebibytes int64
	for _, v := range container.Env {
		if v.Name == "GOMEMLIMIT" {
			_, err := fmt.Sscanf(v.Value, "%dMiB", &mebibytes)
			require.NoError(t, err)
		}
	}
	require.Positive(t, mebibytes)
	require.LessOrEqual(t, mebibytes<<20, container.Resources.Limits.Memory().Value()*8/10)
}

// The compose file of the page mounts its volume at a directory that belongs to the user of the image.
func TestTheUserCanWriteToTheVolume(t *testing.T) {
	page := read(t, "chief/docs/deploy.md")
	folder := regexp.MustCompile(`CHIEF_DB: (\S+)`).FindStringSubmatch(page)
	require.NotNil(t, folder)
	require.Contains(t, page, "- events:"+folder[1]+"\n")
	require.Contains(t, instruction(t, "RUN"), "mkdir "+folder[1]+" ")
	require.Contains(t, read(t, "chief/deploy/Dockerfile"), fmt.Sprintf("--chown=%s %s %[2]s\n", instruction(t, "USER"), folder[1]))
}

func TestTheProgramIsOnThePath(t *testing.T) {
	var entrypoint []string
	require.NoError(t, json.Unmarshal([]byte(instruction(t, "ENTRYPOINT")), &entrypoint))
	_, image, _ := strings.Cut(read(t, "chief/deploy/Dockerfile"), "\nFROM scratch\n")
	require.Contains(t, image, "\nENV PATH="+filepath.Dir(entrypoint[0])+"\n")
}

func port(t *testing.T, container corev1.Container, name string) int32 {
	t.Helper()
	for _, p := range container.Ports {
		if p.Name == name {
			return p.ContainerPort
		}
	}
	require.Fail(t, "the container has no port with this name", name)
	return 0
}

// instruction returns the arguments of an instruction of the Dockerfile that is there once.
func instruction(t *testing.T, name string) string {
	t.Helper()
	found := regexp.MustCompile(`(?m)^`+name+` (.*)$`).FindAllStringSubmatch(read(t, "chief/deploy/Dockerfile"), -1)
	require.Len(t, found, 1, name)
	return found[0][1]
}

// The test builds the program as the Dockerfile does. Then it starts the program with the variables and the user of the
// pods, and sends the requests of the probes. If the test runs as root, the program finds only its own file, as in the
// image.
func TestTheProgramRunsInThePods(t *testing.T) {
	testenv.FullLaneOnly(t) // without cgo, the build compiles every package again

	// Build it.
	root := t.TempDir()
	_, command, _ := strings.Cut(instruction(t, "RUN"), " go ")
	require.Contains(t, command, " -o /chief ")
	build := exec.CommandContext(t.Context(), "go", strings.Fields(strings.Replace(command, "/chief", root+"/chief", 1))...)
	build.Dir = repository
	require.Contains(t, read(t, "chief/deploy/Dockerfile"), "\nENV CGO_ENABLED=0 ")
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	out, err := build.CombinedOutput()
	require.NoError(t, err, "%s", out)
	binary, err := elf.Open(filepath.Join(root, "chief"))
	require.NoError(t, err)
	defer func() { require.NoError(t, binary.Close()) }()
	for _, part := range binary.Progs {
		require.NotEqual(t, elf.PT_INTERP, part.Type, "the program needs libraries, which the image does not have")
	}

	// Start it. Its ports are those of the pods, so it gets an address that no other program uses.
	container := readManifests(t).deployment.Spec.Template.Spec.Containers[0]
	address := fmt.Sprintf("127.%d.%d.%d", 1+rand.N(254), rand.N(255), 1+rand.N(254))
	var entrypoint, args []string
	require.NoError(t, json.Unmarshal([]byte(instruction(t, "ENTRYPOINT")), &entrypoint))
	require.NoError(t, json.Unmarshal([]byte(instruction(t, "CMD")), &args))
	program := exec.CommandContext(t.Context(), entrypoint[0], args...)
	program.Env = []string{"COS_ADDRESS=" + address}
	for _, v := range container.Env {
		if v.ValueFrom != nil {
			v.Value = eventstoretest.Run(t, eventstoretest.ForceEmbedded()).URL()
		}
		program.Env = append(program.Env, v.Name+"="+strings.Replace(v.Value, "127.0.0.1:9002", address+":9002", 1))
	}
	if os.Geteuid() == 0 {
		var user, group uint32
		_, err := fmt.Sscanf(instruction(t, "USER"), "%d:%d", &user, &group)
		require.NoError(t, err)
		require.NotZero(t, user)
		program.Dir = "/"
		program.SysProcAttr = &syscall.SysProcAttr{Chroot: root, Credential: &syscall.Credential{Uid: user, Gid: group}}
	} else {
		program.Path = filepath.Join(root, entrypoint[0])
	}
	var log bytes.Buffer
	program.Stderr = &log
	stdout, err := program.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, program.Start())
	t.Cleanup(func() { _ = program.Wait() }) // after a failure, the end of the context has killed it

	lines := bufio.NewScanner(stdout)
	for _, want := range []string{
		fmt.Sprintf("%s:%d", address, port(t, container, "grpc")), address + ":9002",
		fmt.Sprintf("http://%s:%d", address, port(t, container, "health")),
	} {
		if !lines.Scan() {
			_ = program.Wait()
			require.Fail(t, "the program has ended", log.String())
		}
		require.Equal(t, want, lines.Text())
	}

	// Use it and stop it.
	for _, probe := range []*corev1.Probe{container.LivenessProbe, container.ReadinessProbe} {
		url := fmt.Sprintf("http://%s:%d%s", address, port(t, container, probe.HTTPGet.Port.StrVal), probe.HTTPGet.Path)
		request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, http.NoBody)
		require.NoError(t, err)
		reply, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(request)
		require.NoError(t, err)
		require.NoError(t, reply.Body.Close())
		require.Equal(t, http.StatusOK, reply.StatusCode, url)
	}
	require.NoError(t, program.Process.Signal(syscall.SIGTERM))
	require.NoError(t, program.Wait(), log.String())
	require.Contains(t, log.String(), `"msg":"service started"`)
	require.NotContains(t, log.String(), "ignoring variables", "the program does not know all variables")
	require.NotContains(t, log.String(), "in memory", "the program does not use the server in CHIEF_CONNECT")
}

func TestTheImageListensOnAllInterfaces(t *testing.T) {
	_, image, _ := strings.Cut(read(t, "chief/deploy/Dockerfile"), "\nFROM scratch\n")
	require.Contains(t, image, "\nENV COS_ADDRESS=0.0.0.0\n", "published ports and probes do not reach 127.0.0.1")
}
