// A member for etcd's tests that is a process of its own. The tests dictate the names.

package integration

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/client/pkg/v3/testutil"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.etcd.io/etcd/client/pkg/v3/types"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
)

// ServerConfig has the settings that tests read, or change before a restart.
type ServerConfig struct {
	Name, DataDir        string
	PeerURLs, ClientURLs types.URLs
	QuotaBackendBytes    int64
	ElectionTicks        int
	CorruptCheckTime     time.Duration
}

// ReqTimeout is the time after which etcd gives up on a request.
func (ServerConfig) ReqTimeout() time.Duration { return 5*time.Second + 2*electionTicks*tickDuration }

func (c ServerConfig) BackendPath() string { return c.DataDir + "/member/snap/db" }

type member struct {
	ServerConfig
	ClientTLSInfo *transport.TLSInfo
	DialOptions   []grpc.DialOption

	// Some tests reach for the server inside a member. Here both are the same.
	s       *member
	cluster *cluster
	// The port for clients. It is also the group of the process, by which the firewall knows its connections.
	port   int
	joins  bool
	id     types.ID
	child  *os.Process
	exited chan struct{}
	// Where the clients of the test connect: to the member, or to its bridge.
	grpcURL string
	proxy   *bridge
}

// Each test has a network namespace, so ports need only differ within it.
const (
	firstPort        = 3001
	peerPortOffset   = 1000
	bridgePortOffset = 2000
)

var lastPort = firstPort - 1

func newMember(c *cluster) *member {
	lastPort++
	m := &member{cluster: c, port: lastPort, ClientTLSInfo: c.cfg.ClientTLS}
	m.s, m.Name = m, fmt.Sprint("m", m.port)
	m.DataDir = os.TempDir() + "/" + m.Name
	m.ClientURLs, m.PeerURLs = localURL(c.cfg.ClientTLS, m.port), localURL(c.cfg.PeerTLS, m.port+peerPortOffset)
	m.QuotaBackendBytes, m.ElectionTicks = c.cfg.QuotaBackendBytes, electionTicks
	host, port := "localhost", m.port
	if c.cfg.UseIP {
		host = "127.0.0.1"
	}
	if c.cfg.UseBridge {
		port += bridgePortOffset
	}
	m.grpcURL = fmt.Sprintf("%s://%s:%d", scheme(c.cfg.ClientTLS), host, port)
	return m
}

func scheme(tls *transport.TLSInfo) string {
	if tls != nil {
		return "https"
	}
	return "http"
}

func localURL(tls *transport.TLSInfo, port int) types.URLs {
	return types.MustNewURLs([]string{fmt.Sprintf("%s://127.0.0.1:%d", scheme(tls), port)})
}

func (m *member) flags() (flags []string) {
	cfg := m.cluster.cfg
	var peers []string
	for _, peer := range m.cluster.Members {
		peers = append(peers, peer.Name+"="+peer.PeerURLs.String())
	}
	values := map[string]interface{}{
		"name": m.Name, "data-dir": m.DataDir, "initial-cluster": strings.Join(peers, ","),
		"listen-client-urls": m.ClientURLs, "advertise-client-urls": m.ClientURLs,
		"listen-peer-urls": m.PeerURLs, "initial-advertise-peer-urls": m.PeerURLs,
		"heartbeat-interval": tickDuration.Milliseconds(), "election-timeout": m.ElectionTimeout().Milliseconds(),
		"quota-backend-bytes": m.QuotaBackendBytes, "snapshot-count": cfg.SnapshotCount,
		"max-txn-ops": cfg.MaxTxnOps, "max-request-bytes": cfg.MaxRequestBytes,
		"auth-token": cfg.AuthToken, "auth-token-ttl": cfg.AuthTokenTTL, "bcrypt-cost": 4,
		"grpc-keepalive-min-time": cfg.GRPCKeepAliveMinTime, "experimental-corrupt-check-time": m.CorruptCheckTime,
		"experimental-enable-lease-checkpoint":        cfg.EnableLeaseCheckpoint,
		"experimental-watch-progress-notify-interval": cfg.progressInterval(),
	}
	if m.joins {
		values["initial-cluster-state"] = "existing"
	}
	for prefix, tls := range map[string]*transport.TLSInfo{"": cfg.ClientTLS, "peer-": cfg.PeerTLS} {
		if tls != nil {
			values[prefix+"cert-file"], values[prefix+"key-file"] = tls.CertFile, tls.KeyFile
			values[prefix+"trusted-ca-file"], values[prefix+"client-cert-auth"] = tls.TrustedCAFile, tls.ClientCertAuth
		}
	}
	values["cipher-suites"] = cfg.cipherSuites()
	for name, value := range values {
		if text := fmt.Sprint(value); text != "" && text != "0" && text != "0s" && text != "false" {
			flags = append(flags, "--"+name+"="+text)
		}
	}
	// As in etcd's fixture, members may change right after the start.
	return append(flags, "--strict-reconfig-check=false")
}

func (m *member) spawn() {
	log, err := os.OpenFile(os.Getenv("LOGS")+"/"+m.Name+".log", os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	must(err)
	defer log.Close()
	command := exec.Command(os.Getenv("SERVER"), m.flags()...)
	command.Stdout, command.Stderr = log, log
	command.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Gid: uint32(m.port)}}
	must(command.Start())
	exited := make(chan struct{})
	m.child, m.exited = command.Process, exited
	go func() {
		command.Wait()
		close(exited)
	}()
}

// awaitPort waits until the member listens, and then opens etcd's bridge, with which tests drop and stall connections.
func (m *member) awaitPort() (err error) {
	until(m.Name+" listens", func() bool {
		var connection net.Conn
		if connection, err = m.Dial(); err == nil {
			connection.Close()
		}
		return err == nil || !m.runs()
	})
	if err != nil {
		return fmt.Errorf("%s has exited", m.Name)
	}
	if !m.cluster.cfg.UseBridge {
		return nil
	}
	listener, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", m.port+bridgePortOffset))
	must(err)
	m.proxy, err = newBridge(m, listener)
	return err
}

func (m *member) Dial() (net.Conn, error) { return net.Dial("tcp", m.ClientURLs[0].Host) }

func (m *member) runs() bool {
	select {
	case <-m.exited:
		return false
	default:
		return true
	}
}

func (m *member) Launch() error {
	m.spawn()
	return m.awaitPort()
}

func (m *member) Stop(testutil.TB) {
	if m.proxy != nil {
		m.proxy.Close()
		m.proxy = nil
	}
	if m.child != nil {
		m.child.Kill()
		<-m.exited
	}
}

// Restart also waits for a leader if there can be one: tests expect that of a server that starts in milliseconds.
func (m *member) Restart(t testutil.TB) error {
	err := m.Launch()
	if err == nil && 2*len(running(m.cluster.Members)) > len(m.cluster.Members) && len(cuts) == 0 {
		m.WaitOK(t)
	}
	return err
}

func (m *member) GRPCURL() string                { return m.grpcURL }
func (m *member) URL() string                    { return m.ClientURLs[0].String() }
func (m *member) Bridge() *bridge                { return m.proxy }
func (m *member) Close()                         { m.Stop(nil) }
func (m *member) Terminate(t testutil.TB)        { m.Stop(t) }
func (m *member) StopNotify() <-chan struct{}    { return m.exited }
func (m *member) ElectionTimeout() time.Duration { return electionTicks * tickDuration }
func (m *member) WaitStarted(t testutil.TB)      { m.WaitOK(t) }

func (m *member) WaitOK(testutil.TB) {
	until(m.Name+" has a leader", func() bool {
		leader, err := m.askLeader()
		// Where the status needs a login, a refusal shows that the member serves.
		return leader != 0 || rpctypes.Error(err) == rpctypes.ErrUserEmpty
	})
}

func (m *member) ReadyNotify() <-chan struct{} {
	m.WaitOK(nil)
	ready := make(chan struct{})
	close(ready)
	return ready
}

func (m *member) ID() types.ID {
	until(m.Name+" has an id", func() bool { return m.id != 0 || m.leader() != 0 })
	return m.id
}

// call runs a request of the fixture on a connection of its own, past the bridge.
func (m *member) call(request func(context.Context, *clientv3.Client) error) error {
	config := clientv3.Config{Endpoints: m.ClientURLs.StringSlice(), Logger: zap.NewNop()}
	if info := m.cluster.cfg.ClientTLS; info != nil {
		var err error
		if config.TLS, err = info.ClientConfig(); err != nil {
			return err
		}
	}
	client, err := clientv3.New(config)
	must(err)
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), RequestWaitTimeout)
	defer cancel()
	return request(ctx, client)
}

// leader is 0 if the member knows none, or does not answer.
func (m *member) leader() uint64 {
	id, _ := m.askLeader()
	return id
}

func (m *member) askLeader() (id uint64, err error) {
	err = m.call(func(ctx context.Context, client *clientv3.Client) error {
		status, err := toGRPC(client).Maintenance.Status(ctx, &pb.StatusRequest{})
		if err == nil && status.Leader != 0 {
			m.id, id = types.ID(status.Header.MemberId), status.Leader
		}
		return err
	})
	return id, err
}

func (m *member) Alarm(_ context.Context, request *pb.AlarmRequest) (response *pb.AlarmResponse, err error) {
	err = m.call(func(ctx context.Context, client *clientv3.Client) error {
		response, err = toGRPC(client).Maintenance.Alarm(ctx, request)
		return err
	})
	return response, err
}

// TransferLeadership is what a server does when it is stopped gracefully.
func (m *member) TransferLeadership() error {
	must(m.child.Signal(syscall.SIGTERM))
	<-m.exited
	m.Stop(nil)
	return m.Launch()
}

// Only a server inside the test can answer these two.
func (m *member) FirstCommitInTermNotify() <-chan struct{} { panic("the server is a process") }
func (m *member) AppliedIndex() uint64                     { panic("the server is a process") }

// Metric returns the value of the first series with this prefix and these labels, or "".
func (m *member) Metric(name string, labels ...string) (string, error) {
	response, err := http.Get(m.ClientURLs.String() + "/metrics")
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	for _, line := range strings.Split(string(text), "\n") {
		isMissing := func(label string) bool { return !strings.Contains(line, label) }
		if strings.HasPrefix(line, name) && !slices.ContainsFunc(labels, isMissing) {
			return line[strings.LastIndex(line, " ")+1:], err
		}
	}
	return "", err
}
