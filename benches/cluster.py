#!/usr/bin/env python3
"""Measures a cluster of three nodes on this machine, beside three members of etcd 3.4, and prints the figures.

    benches/cluster.py [--seconds 20] [--faults 24] [--only insert,resume,scatter,scaling,idle] [--bin target/dist]
                       [--keep] [--real-time]

insert   durable single-row INSERTs by 64 clients, spread over the nodes, against as many Puts spread over etcd's members,
         by the same load tester; both answer after a majority has synced. They take turns, and the median of the ratios counts
resume   a node is killed with -9 or stands still (SIGSTOP), while a client for each of many rows updates it over and over,
         or after nobody did anything for a while; the time from then until each row's first update that was begun after it
         is acknowledged. In the end each row must count all that was acknowledged, and nothing that was refused
scatter  the processor time that each node spends on counts of a whole table, against a third of the sum
scaling  how many times as fast as on one core such a count is with more cores or nodes, as far as there are processors for them
idle     the processor time of each node when nobody asks for anything

It needs `cargo build --profile dist --workspace` and, for insert, Debian's etcd-server.
--real-time gives servers and clients real-time priority, so that other work on the machine does not count. But the kernel's
own workers, which flush disks, then wait until a processor is idle.
"""
import argparse, collections, contextlib, json, os, shutil, signal, socket, statistics, struct, subprocess, sys, tempfile, threading
import time, timeit

ROOT = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))
sys.path.insert(0, os.path.join(ROOT, 'tests'))
from faults import Cluster, free_port

NODES = 3
CLIENTS = 64
# Of each, for a machine that others use as well.
TURNS = 5
# Rows whose updates are watched: enough for several on each partition.
ROWS = 48
# What is answered to a COMMIT of which nobody knows whether it was done.
UNKNOWN = '40003'
# How nodes fail, in turn: the signal, and whether nobody does anything meanwhile.
FAULTS = {
    'kill -9 under load': (signal.SIGKILL, False),
    'kill -9 while idle': (signal.SIGKILL, True),
    'SIGSTOP under load': (signal.SIGSTOP, False),
    'SIGSTOP while idle': (signal.SIGSTOP, True),
}
SCATTER_ROWS = 300000
# So many that the round trips of a statement count little.
SCALING_ROWS = 2000000
COUNT = 'SELECT count(*), sum(n) FROM scatter'
# Nodes, and cores of each. The others are compared with the first.
SHAPES = [(1, 1), (1, 2), (2, 1), (3, 1)]


class Refused(Exception):
    pass


class Client:
    """Just enough of PostgreSQL's protocol to send a statement, hear whether it was done, and get a number."""

    def __init__(self, node):
        self.node = node
        self.socket = socket.create_connection((node.host, node.pg_port), timeout=30)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.stream = self.socket.makefile('rb')
        words = b'user\0postgres\0database\0distdb\0\0'
        self.socket.sendall(struct.pack('!II', len(words) + 8, 196608) + words)
        self.answer()

    def run(self, text):
        text = text.encode() + b'\0'
        self.socket.sendall(b'Q' + struct.pack('!I', len(text) + 4) + text)
        return self.answer()

    def answer(self):
        refused, value = None, None
        while True:
            head = self.stream.read(5)
            if len(head) < 5:
                raise OSError('the connection ended')
            body = self.stream.read(struct.unpack('!I', head[1:])[0] - 4)
            if head[:1] == b'E':
                refused = Refused(body.replace(b'\0', b' ').decode(errors='replace'))
            if head[:1] == b'D':
                value = int(body[6:6 + struct.unpack('!i', body[2:6])[0]])  # the first column
            if head[:1] == b'Z':
                if refused:
                    raise refused
                return value


def start_etcd(folder, ports=None):
    """`ports` gives two for each member; by default they are free ones."""
    ports = iter(ports or [free_port('127.0.0.1', socket.SOCK_STREAM) for _ in range(2 * NODES)])
    members = [(number, next(ports), next(ports)) for number in range(NODES)]
    others = ','.join('m%d=http://127.0.0.1:%d' % (number, peer) for number, _, peer in members)
    processes = []
    for number, port, peer in members:
        client, own = 'http://127.0.0.1:%d' % port, 'http://127.0.0.1:%d' % peer
        log = open(os.path.join(folder, 'etcd%d.log' % number), 'w')
        processes.append(subprocess.Popen([
            'etcd', '--name', 'm%d' % number, '--data-dir', os.path.join(folder, 'etcd%d' % number), '--listen-client-urls',
            client, '--advertise-client-urls', client, '--listen-peer-urls', own, '--initial-advertise-peer-urls', own,
            '--initial-cluster', others, '--quota-backend-bytes', str(8 << 30)], stdout=log, stderr=log))
    return processes, ['etcd://127.0.0.1:%d' % port for _, port, _ in members]


def insert(cluster, options):
    if not shutil.which('etcd'):
        return [('durable INSERT, %d clients' % CLIENTS, None, None, 'etcd is missing: apt-get install etcd-server', None, None)]
    processes, members = start_etcd(cluster.folder)
    try:
        time.sleep(2)  # etcd's members elect a leader
        turns = [insert_turn(cluster, members, options.seconds / TURNS) for _ in range(TURNS)]
    finally:
        for process in processes:
            process.kill()
            process.wait()
    ratio = statistics.median(ours / theirs for ours, theirs in turns)
    ours, theirs = (statistics.median(rates) for rates in zip(*turns))
    return [('durable INSERT, %d clients: %.2fx' % (CLIENTS, ratio), theirs, ours, 'per s', '3x', ratio >= 3)]


def insert_turn(cluster, members, seconds):
    """INSERTs and Puts a second."""
    compare = [word for member in members for word in ('--compare', member)]
    result = os.path.join(cluster.folder, 'insert.json')
    command = [cluster.binary('loadtest'), 'insert'] + [node.url() for node in cluster.nodes] + compare
    command += ['--clients', str(CLIENTS), '--warm-up', '1', '--duration', str(seconds), '--json', result]
    load = subprocess.Popen(command)
    if load.wait() != 0:
        sys.exit('the load tester ended with %d' % load.returncode)
    with open(result) as file:
        return [target['operations_per_s'] for target in json.load(file)['targets']]


class Row(threading.Thread):
    """Updates one row over and over, through the nodes that live."""

    def __init__(self, cluster, number):
        super().__init__(daemon=True)
        self.cluster, self.number, self.ends = cluster, number, False
        self.client, self.may_work = None, threading.Event()
        # When the last update that was acknowledged was begun and ended; what went wrong since.
        self.done, self.errors = (0, 0), collections.Counter()
        # Updates that were acknowledged, and those of which nobody knows.
        self.acknowledged, self.unknown = 0, 0

    def run(self):
        at = self.number
        while not self.ends:
            self.may_work.wait()
            began, sent = time.monotonic(), False
            try:
                node = self.cluster.nodes[at % NODES]
                if node is self.cluster.victim:
                    raise OSError('it is down')
                self.client = self.client or Client(node)
                sent = True
                self.client.run('UPDATE resume SET n = n + 1 WHERE id = %d' % self.number)
                self.done = began, time.monotonic()
                self.acknowledged += 1
            except Refused as refused:
                state = str(refused).split(' C')[1][:5]
                self.errors[state] += 1
                self.unknown += state == UNKNOWN
            except OSError:
                self.unknown += sent
                self.client, at = None, at + 1
                time.sleep(0.005)

    def forget(self, node):
        """A client whose node stands still hears nothing: it must find out by itself, and does so at once here."""
        client = self.client
        if client and client.node is node:
            client.socket.shutdown(socket.SHUT_RDWR)

    def is_right(self, found):
        return self.acknowledged <= found <= self.acknowledged + self.unknown

    def resumed(self, killed):
        """Seconds from the kill to the first acknowledgement of what was begun after it."""
        while time.monotonic() < killed + 60:
            began, ended = self.done
            if began > killed:
                return ended - killed
            time.sleep(0.001)
        return 60


def fail(cluster, rows, victim, how, is_idle):
    """Seconds until each row can be written after a node has failed, which then comes back."""
    for row in rows:
        row.may_work.clear() if is_idle else row.may_work.set()
    time.sleep(3)
    failed = time.monotonic()
    victim.process.send_signal(how)
    cluster.victim = victim
    for row in rows:
        row.forget(victim)
        row.may_work.set()
    waits = [row.resumed(failed) for row in rows]
    if how == signal.SIGSTOP:
        victim.process.send_signal(signal.SIGCONT)
    else:
        victim.process.wait()
        victim.start()
        victim.wait()
    cluster.victim = None
    return waits


def resume(cluster, options):
    client = Client(cluster.nodes[0])
    client.run('CREATE TABLE resume (id int PRIMARY KEY, n int NOT NULL)')
    client.run('INSERT INTO resume SELECT n, 0 FROM generate_series(0, %d) n' % (ROWS - 1))
    cluster.victim = None
    rows = [Row(cluster, number) for number in range(ROWS)]
    for row in rows:
        row.start()
    times = {fault: [] for fault in FAULTS}
    for number in range(options.faults):
        fault = list(FAULTS)[number % len(FAULTS)]
        victim = cluster.nodes[number % NODES]
        waits = fail(cluster, rows, victim, *FAULTS[fault])
        times[fault] += waits
        print('%s of %s: the last row can be written after %.2f s' % (fault, victim.name, max(waits)), flush=True)
    for row in rows:
        row.ends = True
        row.may_work.set()
        row.join()
    print('errors by SQLSTATE: %s' % dict(sum((row.errors for row in rows), collections.Counter())))
    client = Client(cluster.nodes[0])
    wrong = [row for row in rows if not row.is_right(client.run('SELECT n FROM resume WHERE id = %d' % row.number))]
    results = [('writes resume after a fault: p99 of', None, None, '', None, None)]
    for fault, waits in times.items():
        waits.sort()
        p99 = waits[len(waits) * 99 // 100] if waits else None
        results.append(('  ' + fault, None, p99, 's', '<3', waits and p99 < 3))
    return results + [('  rows with a wrong count', None, len(wrong), '', '0', not wrong)]


def processor_time(node):
    with open('/proc/%d/stat' % node.process.pid) as file:
        fields = file.read().rsplit(')', 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf('SC_CLK_TCK')


def again(client, statement):
    """Runs a statement until no leader changes meanwhile: a new cluster is still finding its balance."""
    while True:
        try:
            return client.run(statement)
        except Refused as refused:
            if '40001' not in str(refused):
                raise


def with_rows(cluster, rows):
    """A client of each node, once there is a table to count."""
    clients = [Client(node) for node in cluster.nodes]
    clients[0].run('CREATE TABLE scatter (id int PRIMARY KEY, n int NOT NULL)')
    again(clients[0], 'INSERT INTO scatter SELECT n, n %% 100 FROM generate_series(1, %d) n' % rows)
    again(clients[0], 'ANALYZE scatter')
    time.sleep(5)  # what the load has left to do
    return clients


def scatter(cluster, options):
    clients = with_rows(cluster, SCATTER_ROWS)
    processors = os.sched_getaffinity(0)
    if len(processors) < NODES:
        # A second on a processor that is shared is not worth the same as one on another that is not: all get all of them.
        for node in cluster.nodes:
            for thread in os.listdir('/proc/%d/task' % node.process.pid):
                with contextlib.suppress(OSError):  # it has ended, or is the kernel's
                    os.sched_setaffinity(int(thread), processors)
    before, begin, count = [processor_time(node) for node in cluster.nodes], time.monotonic(), 0
    while time.monotonic() < begin + options.seconds:
        for client in clients:
            again(client, COUNT)
            count += 1
    spent = [processor_time(node) - earlier for node, earlier in zip(cluster.nodes, before)]
    share = sum(spent) / NODES
    off = max(abs(seconds - share) for seconds in spent) / share * 100
    print('%d counts of %d rows; processor seconds by node: %s' % (count, SCATTER_ROWS, ', '.join('%.2f' % s for s in spent)))
    return [('count(*) of %d rows' % SCATTER_ROWS, None, count / options.seconds, 'per s', None, None),
            ('  a node\'s work off its share', None, off, '%', '<10', off < 10)]


def scaling(cluster, options):
    shapes = [(nodes, cores) for nodes, cores in SHAPES if nodes * cores <= len(os.sched_getaffinity(0))]
    cluster.stop()
    with contextlib.ExitStack() as running:
        clients = []
        for shape in shapes:
            shaped = Cluster(tempfile.mkdtemp(dir=cluster.folder), options.bin, *shape)
            shaped.is_alone = False  # rows lie otherwise there
            running.callback(shaped.stop)
            shaped.start()
            clients.append(with_rows(shaped, SCALING_ROWS)[0])
        turns, end = [], time.monotonic() + options.seconds
        while time.monotonic() < end:
            turns.append([timeit.timeit(lambda: again(client, COUNT), number=TURNS) for client in clients])
    gains = [statistics.median(turn[0] / turn[at] for turn in turns) for at in range(len(shapes))]
    return [('count(*), %d node(s) of %d core(s)' % (nodes, cores), None, gain, 'x', '~%d' % (nodes * cores), None)
            for (nodes, cores), gain in zip(shapes, gains)]


def idle(cluster, options):
    time.sleep(10)  # what a new cluster has to do
    before, begin = [processor_time(node) for node in cluster.nodes], time.monotonic()
    time.sleep(options.seconds)
    took = time.monotonic() - begin
    shares = [(processor_time(node) - earlier) / took * 100 for node, earlier in zip(cluster.nodes, before)]
    print('per cent of a core by node: %s' % ', '.join('%.2f' % share for share in shares))
    return [('idle: the busiest node', None, max(shares), '% core', '<10', max(shares) < 10)]


def number(value):
    return '' if value is None else '%.0f' % value if value >= 100 else '%.2f' % value


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument('--seconds', type=float, default=20)
    parser.add_argument('--faults', type=int, default=24)
    parser.add_argument('--only', default='insert,resume,scatter,scaling,idle')
    parser.add_argument('--bin', default=os.path.join(ROOT, 'target', 'dist'), help='where distdb and loadtest are')
    parser.add_argument('--keep', action='store_true', help='keep data and logs')
    parser.add_argument('--real-time', action='store_true', help='run with real-time priority; takes root')
    options = parser.parse_args()
    if options.real_time:
        os.sched_setscheduler(0, os.SCHED_RR, os.sched_param(5))
    folder = tempfile.mkdtemp(prefix='distdb-cluster.', dir='/var/tmp')
    results = []
    for name in options.only.split(','):
        # Each in a cluster of its own: nothing is left to do for what came before.
        os.mkdir(os.path.join(folder, name))
        cluster = Cluster(os.path.join(folder, name), options.bin, NODES)
        try:
            cluster.start()
            results += {'insert': insert, 'resume': resume, 'scatter': scatter, 'scaling': scaling, 'idle': idle}[name](cluster, options)
        finally:
            cluster.stop()
    print('\n%-36s %12s %12s  %-8s %7s  %s' % ('', 'etcd', 'distdb', '', 'wanted', ''))
    for what, theirs, ours, unit, wanted, met in results:
        verdict = '' if met is None else 'met' if met else 'MISSED'
        print('%-36s %12s %12s  %-8s %7s  %s' % (what, number(theirs), number(ours), unit, wanted or '', verdict))
    if options.keep:
        print('kept: ' + folder)
    else:
        shutil.rmtree(folder)


if __name__ == '__main__':
    main()
