import { Button } from "../../ui/Button";

export function RowButtons({ onEdit, onDelete }: { onEdit: () => void; onDelete: () => void }) {
  return (
    <>
      <Button kind="quiet" icon="edit" title="Edit" onClick={onEdit} />
      <Button kind="quiet" icon="trash" title="Delete" onClick={onDelete} />
    </>
  );
}
