import type { ComponentChildren } from "preact";
import { useLayoutEffect, useRef } from "preact/hooks";
import { Store, useStore } from "../lib/store";

interface Content {
  id: number;
  title: string;
  body: ComponentChildren;
}

const shown = new Store<Content | null>(null);
let lastId = 0;

/** Opens the modal dialog. Its content is fixed now, so a refresh of the view behind it cannot change what is confirmed. */
export function showDialog(title: string, body: ComponentChildren): void {
  shown.set({ id: ++lastId, title, body });
}

export function DialogHost() {
  const content = useStore(shown);
  // A dialog that was open when a session ended does not come back with the next one.
  useLayoutEffect(() => () => shown.set(null), []);
  return content && <Dialog key={content.id} {...content} />;
}

function Dialog({ id, title, body }: Content) {
  const dialog = useRef<HTMLDialogElement>(null);
  useLayoutEffect(() => dialog.current?.showModal(), []);
  const onClose = () => {
    if (shown.value?.id === id) shown.set(null);
  };
  return (
    <dialog ref={dialog} class="dialog" aria-labelledby="dialog-title" onClose={onClose}>
      <h2 id="dialog-title">{title}</h2>
      {body}
      <button class="dialog-close" aria-label="Close" onClick={() => dialog.current?.close()}>
        ×
      </button>
    </dialog>
  );
}
