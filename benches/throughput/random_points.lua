-- Runs select_random_points as one of several processes that share the clients.
--
-- That workload divides the keys among the threads of its process, and most rows have keys near the middle. So the number
-- of threads decides how many rows the queries find. Here the keys are divided among all clients.

require("select_random_points")

local options = sysbench.cmdline.options
options.clients = {"The threads of all processes", 1}
options.processes = {"The number of processes", 1}
options.process = {"The number of this process, from 0", 0}

local standard_thread_init = thread_init

function thread_init()
   standard_thread_init()
   assert(rlen and thread_id, "this version of select_random_points chooses its keys in another way")
   rlen = sysbench.opt.table_size / sysbench.opt.clients
   thread_id = thread_id * sysbench.opt.processes + sysbench.opt.process
end
