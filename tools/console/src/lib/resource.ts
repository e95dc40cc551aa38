import { useCallback, useEffect, useRef, useState } from "preact/hooks";
import { ApiError, asError } from "../api/http";

/** Something loaded from the server. After a failed refresh it has both the old data and the error. */
export interface Resource<T> {
  data?: T;
  error?: Error;
  reload: () => void;
}

/**
 * Loads again whenever `key` changes, and every `intervalMs` if that is given. `key` must hold everything that `load`
 * depends on. A request for an earlier key is aborted, and its data is never shown.
 */
export function useResource<T>(
  key: unknown[],
  load: (signal: AbortSignal) => Promise<T>,
  intervalMs?: number,
): Resource<T> {
  const id = JSON.stringify(key);
  const [state, setState] = useState<{ id?: string; data?: T; error?: Error }>({});
  const [round, setRound] = useState(0);
  const latestLoad = useRef(load);
  latestLoad.current = load;

  useEffect(() => {
    const controller = new AbortController();
    let timer: number | undefined;
    const attempt = async () => {
      try {
        const data = await latestLoad.current(controller.signal);
        if (!controller.signal.aborted) setState({ id, data });
      } catch (error) {
        if (!controller.signal.aborted) setState((old) => ({ ...(old.id === id && old), id, error: asError(error) }));
        // Each refusal is a line in the audit log, so only the user repeats it.
        if (error instanceof ApiError && error.body.code === "42501") return;
      }
      if (!controller.signal.aborted) schedule();
    };
    const schedule = () => {
      if (intervalMs) timer = window.setTimeout(() => (document.hidden ? schedule() : void attempt()), intervalMs);
    };
    void attempt();
    return () => {
      controller.abort();
      clearTimeout(timer);
    };
  }, [id, round, intervalMs]);

  const reload = useCallback(() => {
    setState((old) => ({ ...old, error: undefined }));
    setRound((old) => old + 1);
  }, []);
  return state.id === id ? { data: state.data, error: state.error, reload } : { reload };
}
