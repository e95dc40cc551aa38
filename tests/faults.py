#!/usr/bin/env python3
"""A cluster under load and faults, for as long as you like; everything that was acknowledged is read back in the end.

    tests/faults.py kill                 kill -9 of a random node, 50 times
    tests/faults.py all --rounds 200     a random fault each time
    tests/faults.py partition,pause --rounds 20 --seed 7 --keep
    tests/faults.py power --nodes 1      a single node: nobody else has what it loses
    tests/faults.py all --replication multi      the tables have this mode; also leader, and leader-sync for one synchronous follower

The faults, one a round, each undone before the next:
    kill        kill -9 of a node; it comes back after a while
    pause       SIGSTOP of a node for 1 to 15 seconds
    restart     each node in turn is stopped in good order and started again
    partition   iptables cuts a node off from the others, or from one of them, or in one direction only
    disk        the disk of a node, a small file system of its own, fills up; there is room again after a while
    power       power cut of a node: it comes back with its disk as that was at one moment, without what was still in memory

Two load testers run meanwhile: money is moved between accounts (`loadtest bank`), and rows are inserted (`loadtest
insert`). Multi-leader tables have no transactions, so `loadtest kv-put` overwrites rows instead of moving money. In the end both
read back what they wrote from every node, and check what the mode promises. It needs `cargo build --release --workspace`, or
--bin with the folder of another build. Partitions take iptables and a network namespace of its own (util-linux's unshare;
root, or a kernel that gives users namespaces), disks and power cuts take root and mkfs.ext4: what cannot be had is said and
left out.
The last line is `N rounds, M failures`; exit status 0: nothing was lost, doubled or stuck.
"""
import argparse, os, random, re, signal, socket, subprocess, sys, tempfile, time, urllib.request

ROOT = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))
FAULTS = ['kill', 'pause', 'restart', 'partition', 'disk', 'power']
BANK, INSERT = ['bank', '--rows', '100'], ['insert']
# The two workloads and the load tester's flags, by mode.
MODES = {
    'raft': ([BANK, INSERT], []),
    'leader': ([BANK, INSERT], ['--replication', 'leader']),
    'leader-sync': ([BANK, INSERT], ['--replication', 'leader', '--sync-followers', '1']),
    'multi': ([['kv-put', '--rows', '1000'], INSERT], ['--replication', 'multi']),
}
# These take a disk of the node's own.
DISK_FAULTS = {'disk', 'power'}
# How long a node or the cluster may take to serve again. Far more than it should: a slow machine is no failure.
PATIENCE_S = 120
DISK_BYTES = 1 << 30


def say(text):
    print('%7.1f s  %s' % (time.monotonic() - BEGIN, text), flush=True)


def did(*command):
    return subprocess.run(command, capture_output=True).returncode == 0


def free_port(host, kind):
    with socket.socket(socket.AF_INET, kind) as held:
        held.bind((host, 0))
        return held.getsockname()[1]


class Node:
    def __init__(self, cluster, number):
        self.cluster, self.number, self.name = cluster, number, 'node%d' % (number + 1)
        self.host = '127.0.0.%d' % (11 + number)
        self.port = min(free_port(self.host, socket.SOCK_DGRAM), 65000)
        self.pg_port, self.http_port = (free_port(self.host, socket.SOCK_STREAM) for _ in range(2))
        self.folder = os.path.join(cluster.folder, self.name)
        self.process = None

    def url(self):
        return 'postgresql://postgres@%s:%d/distdb' % (self.host, self.pg_port)

    def start(self):
        nodes = ','.join('%s:%d' % (node.host, node.port) for node in self.cluster.nodes)
        join = [] if self.cluster.is_alone else ['--join', nodes]
        log = open(os.path.join(self.cluster.folder, self.name + '.log'), 'ab')
        self.process = subprocess.Popen([
            self.cluster.binary('distdb'), 'start', '--node-id', self.name, '--data-dir', os.path.join(self.folder, 'data'),
            '--host', self.host, '--port', str(self.port), '--pg-port', str(self.pg_port), '--http-port',
            str(self.http_port), '--cores', str(self.cluster.cores), '--memory', self.cluster.memory, '--certs-dir', self.cluster.certs,
            *join, *self.cluster.flags], stdout=log, stderr=log)

    def wait(self):
        """Until it says that it is ready."""
        end = time.monotonic() + PATIENCE_S
        while time.monotonic() < end:
            if self.process.poll() is not None:
                raise Failure('%s ended by itself with %s' % (self.name, self.process.returncode))
            try:
                with urllib.request.urlopen('http://%s:%d/ready' % (self.host, self.http_port), timeout=5):
                    return
            except OSError:
                time.sleep(0.1)
        raise Failure('%s does not serve after %d s' % (self.name, PATIENCE_S))

    def end(self, how):
        self.process.send_signal(how)
        try:
            return self.process.wait(PATIENCE_S)
        except subprocess.TimeoutExpired:
            raise Failure('%s does not stop' % self.name)


class Failure(Exception):
    pass


class Cluster:
    def __init__(self, folder, binaries, nodes, cores=1, flags=(), memory='512MiB'):
        self.cores, self.flags, self.memory = cores, flags, memory
        # Else a single node is a cluster of one.
        self.is_alone = nodes == 1
        self.folder, self.binaries, self.certs = folder, binaries, os.path.join(folder, 'certs')
        self.nodes = [Node(self, number) for number in range(nodes)]
        subprocess.run([self.binary('distdb'), 'cert', 'init', '--certs-dir', self.certs], check=True, stdout=subprocess.DEVNULL)
        for node in self.nodes:
            os.mkdir(node.folder)
            subprocess.run([self.binary('distdb'), 'cert', 'node', '--certs-dir', self.certs, '--node-id', node.name,
                            '--host', node.host], check=True, stdout=subprocess.DEVNULL)

    def binary(self, name):
        return os.path.join(self.binaries, name)

    def start(self):
        for node in self.nodes:
            node.start()
        for node in self.nodes:
            node.wait()

    def stop(self):
        for node in self.nodes:
            if node.process and node.process.poll() is None:
                node.process.kill()
                node.process.wait()


class Load:
    """A load tester that runs until it is told to read everything back."""

    def __init__(self, cluster, workload, arguments):
        self.workload, self.output = workload, open(os.path.join(cluster.folder, workload + '.log'), 'w+')
        urls = [node.url() for node in cluster.nodes]
        self.process = subprocess.Popen(
            [cluster.binary('loadtest'), workload] + urls + ['--duration', '1e6', '--warm-up', '0', '--html',
             os.path.join(cluster.folder, workload + '.html')] + arguments, stdout=self.output, stderr=self.output)

    def answered(self):
        """Whether it still gets answers: a line with a rate that is not 0 since the last call."""
        if self.process.poll() is not None:
            raise Failure('the load tester ended: ' + self.text())
        return [line for line in self.text().splitlines() if re.search(r' [1-9]\d* op/s', line)]

    def text(self):
        with open(self.output.name) as output:
            return output.read()

    def finish(self):
        self.process.send_signal(signal.SIGINT)
        try:
            status = self.process.wait(10 * PATIENCE_S)
        except subprocess.TimeoutExpired:
            self.process.kill()
            raise Failure('%s: the load tester does not end' % self.workload)
        text = self.text()
        print(text[text.find('\n' + self.workload + ' on '):], flush=True)
        if status != 0:
            raise Failure('%s: exit status %d' % (self.workload, status))


def kill(cluster, chance):
    node = chance.choice(cluster.nodes)
    say('kill -9 of ' + node.name)
    node.end(signal.SIGKILL)
    time.sleep(chance.uniform(0, 5))
    node.start()


def pause(cluster, chance):
    node, seconds = chance.choice(cluster.nodes), chance.uniform(1, 15)
    say('%s stands still for %.1f s' % (node.name, seconds))
    node.process.send_signal(signal.SIGSTOP)
    time.sleep(seconds)
    node.process.send_signal(signal.SIGCONT)


def restart(cluster, _chance):
    for node in cluster.nodes:
        say('%s is started again' % node.name)
        status = node.end(signal.SIGTERM)
        if status != 0:
            raise Failure('%s stopped with %d' % (node.name, status))
        node.start()
        node.wait()


def partition(cluster, chance):
    node = chance.choice(cluster.nodes)
    others = [other for other in cluster.nodes if other is not node]
    kind, seconds = chance.choice(['all', 'one', 'hears nothing', 'is not heard']), chance.uniform(1, 15)
    cut = others[:1] if kind == 'one' else others
    pairs = [(node, other) for other in cut if kind != 'hears nothing'] + [(other, node) for other in cut if kind != 'is not heard']
    say('%s is cut off (%s) for %.1f s' % (node.name, kind, seconds))
    for source, destination in pairs:
        rule = ['INPUT', '-p', 'udp', '-s', source.host, '-d', destination.host, '-j', 'DROP']
        subprocess.run(['iptables', '-A'] + rule, check=True)
    time.sleep(seconds)
    subprocess.run(['iptables', '-F', 'INPUT'], check=True)


def disk(cluster, chance):
    node, seconds = cluster.nodes[-1], chance.uniform(2, 10)
    say('the disk of %s is full for %.1f s' % (node.name, seconds))
    ballast, size = [], DISK_BYTES
    while size >= 4096:
        ballast.append(os.path.join(node.folder, 'ballast%d' % len(ballast)))
        # All of it or nothing; what nothing came of is tried again with less.
        if not did('fallocate', '-l', str(size), ballast[-1]):
            size //= 2
    time.sleep(seconds)
    for file in ballast:
        os.remove(file)
    # Replicas that could not write stay out of service until the node starts again.
    node.end(signal.SIGKILL)
    node.start()


def power(cluster, chance):
    node = cluster.nodes[-1]
    time.sleep(chance.uniform(0, 5))
    say('power cut of ' + node.name)
    image = node.folder + '.image'
    device = subprocess.run(['findmnt', '-no', 'SOURCE', node.folder], check=True, capture_output=True, text=True).stdout
    node.process.send_signal(signal.SIGSTOP)
    # The file system may still write what is its own: the copy counts if nothing was written meanwhile.
    while True:
        before = written(device.strip())
        subprocess.run(['cp', '--sparse=always', image, image + '.cut'], check=True)
        if written(device.strip()) == before:
            break
    node.end(signal.SIGKILL)
    subprocess.run(['umount', node.folder], check=True)
    os.replace(image + '.cut', image)
    if not mount(node):
        raise Failure('the file system of %s is broken' % node.name)
    node.start()


def written(device):
    """How many writes a block device has done, once none is under way."""
    while True:
        with open('/sys/class/block/%s/stat' % os.path.basename(device)) as stat:
            numbers = [int(word) for word in stat.read().split()]
        if numbers[8] == 0:
            return numbers[4]


def make_disk(node):
    image = node.folder + '.image'
    with open(image, 'wb') as file:
        file.truncate(DISK_BYTES)
    return did('mkfs.ext4', '-qF', image) and mount(node)


def mount(node):
    return did('mount', '-o', 'loop', node.folder + '.image', node.folder)


def wait_for_answers(loads):
    """Until both load testers get answers again."""
    end = time.monotonic() + PATIENCE_S
    for load in loads:
        before = len(load.answered())
        while len(load.answered()) <= before:
            if time.monotonic() > end:
                raise Failure('%s gets no answers any more' % load.workload)
            time.sleep(0.2)


def run(options, faults, cluster):
    chance, rounds, failures, loads = random.Random(options.seed), 0, [], []
    try:
        cluster.start()
        workloads, flags = MODES[options.replication]
        loads = [Load(cluster, name, sizes + ['--clients', '9'] + flags) for name, *sizes in workloads]
        wait_for_answers(loads)
        while rounds < options.rounds:
            globals()[chance.choice(faults)](cluster, chance)
            for node in cluster.nodes:
                node.wait()
            wait_for_answers(loads)
            rounds += 1
    except Failure as failure:
        failures.append(failure)
    for load in loads:
        try:
            load.finish()
        except Failure as failure:
            failures.append(failure)
    cluster.stop()
    for failure in failures:
        print('FAIL %s' % failure)
    print('%d rounds, %d failures' % (rounds, len(failures)))
    return failures


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument('faults', help='all, or some of %s, with commas' % ', '.join(FAULTS))
    parser.add_argument('--rounds', type=int, default=50)
    parser.add_argument('--nodes', type=int, default=3)
    parser.add_argument('--replication', choices=MODES, default='raft', help='the mode of the tables')
    parser.add_argument('--seed', type=int, default=1, help='makes the choice of faults repeatable')
    parser.add_argument('--bin', default=os.path.join(ROOT, 'target', 'release'), help='where distdb and loadtest are')
    parser.add_argument('--keep', action='store_true', help='keep data and logs; after a failure they stay in any case')
    options = parser.parse_args()
    faults = FAULTS if options.faults == 'all' else options.faults.split(',')
    if set(faults) - set(FAULTS):
        parser.error('there is no fault %s' % ', '.join(set(faults) - set(FAULTS)))
    if options.nodes == 1:
        faults = [fault for fault in faults if fault != 'partition']
    if 'partition' in faults and 'FAULTS_INSIDE' not in os.environ:
        # The same again, in a network namespace that ends with it.
        unshare = ['unshare', '--net'] if os.geteuid() == 0 else ['unshare', '--net', '--user', '--map-root-user']
        if did(*unshare, 'sh', '-c', 'ip link set lo up && iptables -L'):
            os.environ['FAULTS_INSIDE'] = '1'
            os.execvp(unshare[0], unshare + ['sh', '-c', 'ip link set lo up; exec "$0" "$@"', sys.executable] + sys.argv)
        print('no partitions: this takes unshare, ip and iptables, and the right to use them')
        faults = [fault for fault in faults if fault != 'partition']
    folder = tempfile.mkdtemp(prefix='distdb-faults.', dir='/var/tmp')
    cluster = Cluster(folder, options.bin, options.nodes)
    mounted = bool(DISK_FAULTS & set(faults)) and make_disk(cluster.nodes[-1])
    if DISK_FAULTS & set(faults) and not mounted:
        print('no full disks and no power cuts: this takes mkfs.ext4 and the right to mount')
        faults = [fault for fault in faults if fault not in DISK_FAULTS]
    if not faults:
        sys.exit('nothing is left to do')
    failures = []
    try:
        failures = run(options, faults, cluster)
    finally:
        cluster.stop()
        if mounted:
            did('umount', cluster.nodes[-1].folder)
        if failures or options.keep:
            print('kept: ' + folder)
        else:
            did('rm', '-rf', folder)
    return 1 if failures else 0


BEGIN = time.monotonic()
if __name__ == '__main__':
    sys.exit(main())
